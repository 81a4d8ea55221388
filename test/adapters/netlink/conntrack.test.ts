/** Tests, on a real kernel, that deleting conntrack entries hits only those that were selected. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { deleteConntrackEntries } from '../../../src/adapters/netlink/conntrack.ts'
import { NetlinkRequestSocket } from '../../../src/adapters/netlink/netlink-request-socket.ts'
import { netfilterSocketProtocol } from '../../../src/adapters/netlink/rtnetlink.ts'
import { rerunInNamespace } from './in-namespace.ts'

const conntrack = (line: string): string =>
  execFileSync('conntrack', line.split(' '), { encoding: 'utf8', stdio: 'pipe' })

const families = [
  { family: 4, prefix: '10.48.0.', ping: 'icmp --icmp-type 8 --icmp-code 0 --icmp-id 7' },
  { family: 6, prefix: 'fd00::', ping: 'icmpv6 --icmpv6-type 128 --icmpv6-code 0 --icmpv6-id 7' },
] as const
const ports = '--sport 40000 --dport 80 --reply-port-src 80 --reply-port-dst 40000'
const tcp = `tcp ${ports} --state ESTABLISHED`

if (await rerunInNamespace(import.meta.url))
  for (const { family, prefix, ping } of families)
    test(`IPv${family}`, async (t) => {
      const socket = new NetlinkRequestSocket(65_536, { protocol: netfilterSocketProtocol })
      t.after(() => socket.close())
      t.beforeEach(() => conntrack('-F'))
      const list = () => conntrack(`-L -f ipv${family}`)
      const connect = (protocol: string, { service = 2, backend = 3 } = {}) =>
        conntrack(
          `-I -t 100 -s ${prefix}1 -d ${prefix}${service} -r ${prefix}${backend} -q ${prefix}1 -p ${protocol}`,
        )

      await t.test('entries of every protocol and zone are deleted', async () => {
        for (const protocol of [tcp, `udp ${ports}`, ping, `${tcp} -w 5`, `${tcp} --orig-zone 6`])
          connect(protocol, { backend: protocol.includes('orig-zone') ? 4 : 3 })
        assert.equal(list().trim().split('\n').length, 5)
        await deleteConntrackEntries(socket, { family }, () => true)
        assert.equal(list(), '')
      })

      for (const [what, next] of Object.entries({
        'another backend': { backend: 4 },
        'another service of the same backend': { service: 5 },
      }))
        await t.test(
          `a port that is reused after the dump stays connected to ${what}`,
          async () => {
            connect(tcp)
            await deleteConntrackEntries(socket, { family }, () => {
              conntrack('-F')
              connect(tcp, next)
              return true
            })
            assert.match(list(), /ESTABLISHED/)
          },
        )
    })
