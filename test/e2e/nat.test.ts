/** Runs real agents at sites behind NAT routers. Most sites have the network 192.168.1.0/24. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { addNatSite, addPublicHost } from './internet.ts'
import { runShellCommand, statusOf, until, withLab } from './lab.ts'
import {
  addContainerTo,
  canPing,
  dualStackPoolFlags,
  type HostWithContainer,
  transferBulkData,
  waitUntilAllHealthy,
} from './pair.ts'
import { startCanaryTraffic, startPlaintextDetector } from './plaintext-detector.ts'

const encrypted = [
  '--seed',
  '198.18.1.2',
  ...dualStackPoolFlags,
  '--cluster-key',
  '5a'.repeat(32),
  '--encrypt',
  'required',
]

const logged = ({ hosts }: Lab, codes: RegExp): string[] =>
  hosts.flatMap(({ logLines }) =>
    logLines.filter(({ code = '' }) => codes.test(code)).map(({ msg }) => msg),
  )

const seenBy = async (viewer: LabHost, { name }: LabHost) =>
  (await viewer.callApi('Peers')).peers.find((peer) => peer.name === name)

/** The first advice may be another one, because a host needs some connections to learn that it is hidden. */
const advises = (host: LabHost, code: string, fix: RegExp) =>
  until(
    `${host.name} reports ${code}, always with the advice ${fix}`,
    async () => {
      const problems = (await statusOf(host))?.problems.filter((one) => one.code === code) ?? []
      return problems.length > 0 && problems.every((one) => fix.test(one.mend))
    },
    60_000,
  )

async function allReach(sides: readonly HostWithContainer[]): Promise<void> {
  for (const [at, from] of sides.entries())
    for (const to of sides.slice(at + 1))
      for (const family of [4, 6] as const)
        await until(
          `${from.host.name} reaches ${to.host.name}`,
          () => canPing(from, to, family),
          10_000,
        )
}

describe('behind NAT', () => {
  test('all containers reach each other, nobody is reported down, and the relay changes within 15 s', (t) =>
    withLab('nat-sites', async (lab) => {
      const servers = [await addPublicHost(lab, 1), await addPublicHost(lab, 2)]
      await addNatSite(lab, 3, 2)
      await addNatSite(lab, 4, 1)
      await addNatSite(lab, 5, 1, '10.0.0')
      await using captured = await startPlaintextDetector(lab)
      for (const host of lab.hosts) await host.startAgent(encrypted)
      await waitUntilAllHealthy(lab)
      const sides = await Promise.all(lab.hosts.map(addContainerTo))
      const [home, neighbour, twin] = sides.slice(2) as [
        HostWithContainer,
        HostWithContainer,
        HostWithContainer,
      ]
      await allReach(sides)
      await transferBulkData(home.container, twin.container, twin.at(4, 9))
      assert.equal((await seenBy(home.host, neighbour.host))?.paths[0]?.endpoint, '192.168.1.11')
      assert.match(
        (await home.host.cli('status')).stdout,
        /a relay sees plaintext.*behind NAT at 198\.18\.3\.2/s,
      )
      await using traffic = await startCanaryTraffic(home, twin)
      await traffic.waitForEchoes()
      assert.deepEqual(logged(lab, /node-down|missed-by-others/), [])

      const name = (await seenBy(home.host, twin.host))?.paths[0]?.relay
      const relay = servers.find((server) => server.name === name)
      assert.ok(relay)
      await ip(`-n ${relay.switch} link set ${relay.port} down`)
      const from = performance.now()
      await until('packets pass again', () => canPing(home, twin), 15_000)
      t.diagnostic(`changed the relay in ${Math.round(performance.now() - from)} ms`)
      await traffic.waitForEchoes()
      assert.equal(captured.plaintextCount, 0)
    }))

  describe('with one server', { concurrency: 2 }, () => {
    test('status leads from a refusing server with FORWARD policy drop to a working relay', () =>
      withLab('nat-advice', async (lab) => {
        const server = await addPublicHost(lab, 1)
        const hidden = [...(await addNatSite(lab, 2, 1)), ...(await addNatSite(lab, 3, 1))]
        await runShellCommand(
          server,
          'iptables -P FORWARD DROP; iptables -A FORWARD -i starling0 -j ACCEPT; iptables -A FORWARD -o starling0 -j ACCEPT',
        )
        for (const host of lab.hosts) await host.startAgent([...encrypted, '--refuse-relay'])
        for (const host of hidden) await advises(host, 'relay-missing', /without --refuse-relay/)
        await server.stopAgent()
        await server.startAgent(encrypted)
        for (const host of hidden)
          await advises(host, 'encrypted-path-silent', /^run starling status on h1$/)
        await advises(server, 'forward-dropped', /--open-forward/)
        await server.stopAgent()
        await server.startAgent([...encrypted, '--open-forward'])
        await waitUntilAllHealthy(lab)
        const [near, far] = (await Promise.all(hidden.map(addContainerTo))) as [
          HostWithContainer,
          HostWithContainer,
        ]
        assert.ok(await canPing(near, far))
      }))

    test('a host beside a server with forwarded ports learns that it is hidden, as does one that joins through a neighbour', () =>
      withLab('nat-forwarded', async (lab) => {
        const [server, beside, remote, follower] = [
          ...(await addNatSite(lab, 1, 2)),
          ...(await addNatSite(lab, 2, 2)),
        ] as [LabHost, LabHost, LabHost, LabHost]
        for (const port of ['tcp --dport 7871', 'udp --dport 7873'])
          await runShellCommand(
            { namespace: `${lab.name}-router1` },
            `iptables -t nat -A PREROUTING -i eth0 -p ${port} -j DNAT --to 192.168.1.10`,
          )
        const local = ['--seed', '192.168.1.10', ...encrypted.slice(2)]
        await server.startAgent([...encrypted, '--public-address', '198.18.1.2'])
        await beside.startAgent(local)
        await remote.startAgent(encrypted)
        await remote.waitForNote('nat-changed')
        await follower.startAgent(local)
        for (const host of [beside, follower]) await host.waitForNote('nat-changed')
        await waitUntilAllHealthy(lab)
        await allReach(await Promise.all(lab.hosts.map(addContainerTo)))
        assert.deepEqual(logged(lab, /node-down|missed-by-others/), [])
      }))

    test('without encryption, no route leads into the wrong LAN, and a stopped agent keeps its subnet', () =>
      withLab('nat-plain', async (lab) => {
        const server = await addPublicHost(lab, 1)
        const [home, neighbour, twin] = [
          ...(await addNatSite(lab, 2, 2)),
          ...(await addNatSite(lab, 3, 1)),
        ] as [LabHost, LabHost, LabHost]
        for (const host of lab.hosts)
          await host.startAgent(['--seed', '198.18.1.2', '--displaced-after', '1s'])
        for (const host of lab.hosts) await host.waitForNote('claim-confirmed')
        const nextHops = async (host: LabHost) =>
          (await host.ip('route show proto 83')).match(/(?<=via |dst )192\S+/g)?.join() ?? ''
        await until(
          'only neighbours have routes',
          async () =>
            `${await Promise.all([server, home, neighbour, twin].map(nextHops))}` ===
            ',192.168.1.11,192.168.1.10,',
        )
        for (const host of [home, twin]) await advises(host, 'route-off-link', /--encrypt/)
        assert.deepEqual(logged(lab, /node-down/), [])
        await twin.stopAgent()
        for (const viewer of [server, home, neighbour])
          await until(
            'its agent is down',
            async () => (await seenBy(viewer, twin))?.liveness === 'agent-down',
          )
        assert.deepEqual(logged(lab, /evict|missed-by-others/), [])
        assert.equal(logged(lab, /node-down/).length, 3)
      }))
  })
})
