/** Tests which resolvers stand in for the agent. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { parseAddressOrThrow } from '../../../simulations/parse-or-throw.ts'
import { HostResolvers } from '../../../src/features/names/host-resolvers.ts'
import { parseResolvConf } from '../../../src/features/names/resolv-conf.ts'

const gateway = '172.16.0.1'
const upstreams = new Map([
  ['/run/systemd/resolve/resolv.conf', [gateway, '192.0.2.1']],
  ['/run/NetworkManager/no-stub-resolv.conf', ['192.0.2.2']],
])

for (const [listed, down, expected] of [
  [['10.0.0.1', 'fd00::1', '10.0.0.2'], [], '10.0.0.1,fd00::1'],
  [['10.0.0.1', '10.0.0.2'], ['10.0.0.1'], '10.0.0.2'],
  [['10.0.0.1'], ['10.0.0.1'], '10.0.0.1'],
  [[gateway, 'fe80::1%eth0', '10.0.0.2'], [], '10.0.0.2'],
  [['127.0.0.53'], [], '192.0.2.1'],
  [['127.0.0.1'], [], '192.0.2.2'],
] as [string[], string[], string][]) {
  it(`${expected} for ${listed}, while ${down.length} do not answer`, async () => {
    const forwarder = {
      usableResolvers: [] as string[],
      updateResolvers(all: readonly string[]) {
        this.usableResolvers = all.filter((each) => !down.includes(each))
      },
    }
    const reported: string[] = []
    const resolvers = new HostResolvers(
      forwarder,
      undefined,
      (event) =>
        event.type === 'resolvers-changed' &&
        reported.push(`${event.fallbacks.map(({ text }) => text)}`),
      async (path) => ({ nameservers: upstreams.get(path) ?? listed, search: [], options: {} }),
    )
    for (const _ of ['once', 'again']) await resolvers.refresh(({ text }) => text === gateway)
    assert.deepEqual(reported, [expected])
  })
}

it("applies the file's options only to the file's resolvers", async () => {
  const followed: unknown[] = []
  const forwarder = {
    usableResolvers: [],
    updateResolvers: (...given: unknown[]) => followed.push(given),
  }
  const read = async () => parseResolvConf('nameserver 10.0.0.1\noptions use-vc')
  for (const setting of [undefined, [parseAddressOrThrow('10.0.0.2')]])
    await new HostResolvers(forwarder, setting, () => {}, read).refresh(() => false)
  assert.deepEqual(followed, [
    [['10.0.0.1'], { isTcpOnly: true }],
    [['10.0.0.2'], {}],
  ])
})
