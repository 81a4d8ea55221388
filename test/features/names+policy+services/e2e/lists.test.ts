/** Fills a host's subnet with containers, while a released agent is the only link to another host, and then upgrades that. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  buildEarlierVersion,
  latestReleaseCommit,
} from '../../../../simulations/chaos/earlier-version.ts'
import { dig } from '../../../../simulations/lab/dns.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import { until, withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags } from '../../../e2e/pair.ts'
import {
  installCniRuntime,
  labelForAutomaticServiceAddress,
  pollUntilResultIs,
  startServiceContainer,
  waitForBackends,
} from '../../services/containers.ts'
import { PeerForServiceTests } from '../../services/peer.ts'

const full = 1_021
const startsAtOnce = 32

/** Gives a host leases as for groups of Nomad jobs. They have no namespaces, which would take minutes to make. */
async function fill(host: LabHost, netns: string, count: number): Promise<void> {
  const cni = await installCniRuntime(host)
  for (let first = 0; first < count; first += startsAtOnce) {
    const calls = Array.from({ length: Math.min(startsAtOnce, count - first) }, (_, at) => {
      const job = `NOMAD_JOB_ID=customer-site-${first + at};NOMAD_GROUP_NAME=backend`
      const args = `IgnoreUnknown=1;${job};${labelForAutomaticServiceAddress}`
      const attachment = { id: `site${first + at}`, ifname: 'none0', netns, args }
      // A runtime tries again if the agent is busy.
      return until(`${attachment.id} has its addresses`, async () => {
        const { exitCode } = await cni.call('ADD', 'starling-ipam', cni.bridgeConf(), attachment)
        return exitCode === 0
      })
    })
    await Promise.all(calls)
  }
}

/** Returns how many of the filled containers a host knows in both families. */
async function countsOn(host: LabHost): Promise<Record<'names' | 'members' | 'services', number>> {
  const { names } = await host.callApi('Names')
  const { services } = await host.callApi('Services')
  const { found: members } = await host.callApi('FindContainers', { name: 'backend' })
  const isWhole = ({ addresses }: { addresses: readonly string[] }) => addresses.length === 2
  return {
    names: names.filter((each) => /^backend/.test(each.name) && isWhole(each)).length,
    members: members.filter(isWhole).length,
    services: services.filter(
      (each) => /^backend/.test(each.name) && isWhole(each) && each.containers.some(isWhole),
    ).length,
  }
}

test('the lists of a full host', (t) =>
  withLab('full-lists', async (lab) => {
    const released = await buildEarlierVersion(latestReleaseCommit)
    if (!released) return t.skip('the released version is not in the history of this clone')
    const crowded = await lab.addHost()
    const link = await lab.addHost()
    const far = await lab.addHost()
    const options = [
      ...dualStackPoolFlags,
      ...`--seed ${link.address} --dns --dns-resolver none --isolate projects`.split(' '),
    ]
    const refusal = `ip saddr ${crowded.address} tcp dport 7871 reject with tcp reset`
    const apart = `table inet apart { chain input { type filter hook input priority 0; ${refusal}; }; }`
    await runInNamespace(far.namespace, 'nft', apart)
    await runInNamespace(crowded.namespace, 'nft', apart.replace(crowded.address, far.address))
    await link.startAgent(options, released)
    for (const host of [crowded, far]) await host.startAgent(options)
    for (const host of lab.hosts) await host.waitForNote('claim-confirmed')
    const db = await startServiceContainer(far, {
      name: 'db',
      service: 'db.shop',
      labels: `${labelForAutomaticServiceAddress};starling.allow=*`,
    })
    const web = await startServiceContainer(link, { name: 'web', service: 'web.shop' })
    const callers = [web.peer, await PeerForServiceTests.start(crowded.namespace, 'host')]
    const [service = ''] = await waitForBackends(lab.hosts, 'db.shop', 1)
    const lookUp = async (place: { namespace: string }, name: string) =>
      (await dig(place, '169.254.83.53', `${name}.starling.internal`)).answers
    /** The calls use one connection each, which nothing may break. */
    const assertCalls = async () => {
      for (const peer of callers)
        assert.equal(await peer.respondingServers(service, { kept: 'db' }), 'db')
      assert.deepEqual(await lookUp(web, 'db.shop'), [service])
      assert.deepEqual(await lookUp(db, 'web.shop'), web.addresses.slice(0, 1))
    }
    for (const peer of callers) await pollUntilResultIs(() => peer.respondingServers(service), 'db')
    await pollUntilResultIs(async () => `${await lookUp(db, 'web.shop')}`, web.addresses[0] ?? '')
    await assertCalls()
    const restart = async (host: LabHost, flags = options) => {
      await host.stopAgent()
      const after = host.logLines.length
      await host.startAgent(flags)
      await host.waitForNote('in-sync', { after })
    }

    const waitForWholeLists = () => {
      const all = { names: full, members: full, services: full }
      return until('all hosts know all containers', async () => {
        await assertCalls()
        const counts = await Promise.all([countsOn(link), countsOn(far)])
        return counts.every((each) => JSON.stringify(each) === JSON.stringify(all))
      })
    }

    await t.test('are whole on the released agent, and behind it', async () => {
      // With isolation, each start would wait for its rules, which takes minutes in all.
      await restart(crowded, options.with(-1, 'off'))
      await fill(crowded, `/run/netns/${db.namespace}`, full)
      await restart(crowded)
      await waitForWholeLists()
    })

    await t.test('stay whole through its upgrade, which breaks no call', async () => {
      await restart(link)
      // The released agent has left no resolver behind. The first response of the new one must be right.
      const { answers, output } = await until('the resolver responds', async () => {
        const result = await dig(web, '169.254.83.53', 'db.shop.starling.internal')
        return result.status !== '' && result
      })
      assert.deepEqual(answers, [service], output)
      await waitForWholeLists()
    })
  }))
