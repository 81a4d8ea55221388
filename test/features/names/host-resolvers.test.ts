/** Tests which of the host's resolvers get the outside names. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { parseAddressOrThrow } from '../../../simulations/parse-or-throw.ts'
import { HostResolvers } from '../../../src/features/names/host-resolvers.ts'
import { parseResolvConf } from '../../../src/wire/files/resolv-conf.ts'

const gateway = '172.16.0.1'

async function follow(text: string, setting?: readonly string[]): Promise<HostResolvers> {
  const read = async () => parseResolvConf(text)
  const resolvers = new HostResolvers(setting?.map(parseAddressOrThrow), read)
  await resolvers.refresh([gateway])
  return resolvers
}

it("applies the file's options only to the file's resolvers, and leaves our own out", async () => {
  const text = `nameserver ${gateway}\nnameserver 10.0.0.1\noptions use-vc`
  assert.deepEqual((await follow(text)).upstream, { servers: ['10.0.0.1'], isTcpOnly: true })
  assert.deepEqual((await follow(text, ['10.0.0.2'])).upstream, { servers: ['10.0.0.2'] })
})

it('explains a failure only if no resolver is left, and the operator expects one', async () => {
  const two = await follow('nameserver 10.0.0.1\nnameserver 10.0.0.2')
  assert.equal(two.explainFailure(['10.0.0.1']), undefined)
  assert.match(two.explainFailure(['10.0.0.1', '10.0.0.2']) ?? '', /do not answer/)
  assert.equal((await follow('')).explainFailure(['127.0.0.1']), 'lists no resolver')
  assert.equal((await follow('', [])).explainFailure([]), undefined)
})
