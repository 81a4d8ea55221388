/** Prints as JSON what the kernel adapter can do without CAP_NET_ADMIN. */

import { disabledNeighbourProxyConfig } from '../../../src/core/kernel/route.ts'
import { makeKernel, parseAddressOrThrow, parsePrefixOrThrow, uplinkName } from './host.ts'

const kernel = makeKernel()
await kernel.start(() => undefined)
const { links } = await kernel.dump()
const ifindex = links.find(({ name }) => name === uplinkName)?.ifindex ?? 0
const key = { prefix: parsePrefixOrThrow('172.16.4.0/22'), metric: 0 }
const target = { type: 'via', nextHop: parseAddressOrThrow('10.0.1.71'), ifindex } as const
const results = await kernel.apply([
  { type: 'add', key, target },
  { type: 'remove', key },
])
const bridge = await kernel.configureBridge({
  name: 'starling0',
  addresses: [{ address: parseAddressOrThrow('172.16.4.1'), length: 22 }],
  former: [],
  answers: disabledNeighbourProxyConfig,
})
await kernel.stop()
const outcomes = results.map(({ outcome, error }) => [outcome, error])
process.stdout.write(JSON.stringify({ sees: ifindex !== 0, outcomes, bridge }))
