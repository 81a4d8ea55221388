/** Does the input and output of network policy, and offers it to runtimes, the API and metrics. */

import { isFound, type Lease } from '../../core/addresses/lease.ts'
import { isAmong, parseAddress } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { invariant } from '../../core/step/invariant.ts'
import { firewallName } from '../../core/text/device-names.ts'
import type { DaemonContext, FeatureMetric, Running } from '../../daemon/hooks.ts'
import { type Clock, repeat, until } from '../../ports/clock.ts'
import type { FlowJudge } from '../../ports/inspection.ts'
import { Conntrack } from './conntrack.ts'
import { directions } from './core/connection-rules.ts'
import { explainPolicy } from './core/explain.ts'
import type { PolicyView } from './core/policy.ts'
import { judgeStart } from './core/start.ts'
import { policyTable } from './core/table.ts'
import type { Own } from './feature.ts'
import { followLinks } from './links.ts'
import { containerLister } from './list.ts'

/** The CNI plugin waits two seconds for its answer. */
const startMsMax = 1_500
const pollMs = 4
const conntrackCheckMs = 10_000
/** A first packet that other hosts drop costs a second, so a shorter wait for them pays. */
const admittedMsMax = 500

export async function start(context: DaemonContext<Own>): Promise<Running> {
  const { config, operator, clock, offers, log, deliver } = context
  const view = operator.view()
  const { policy } = view
  invariant(policy !== undefined, 'the part of a feature runs with its agent')
  const links = followLinks(context)
  const conntrack = new Conntrack(config.pools, (message) => log.warn(message))
  let lastLack = ''
  const checking = repeat(clock, async () => {
    const lack = await conntrack.lack()
    if (lack !== lastLack) deliver({ type: 'conntrack-checked', lack })
    lastLack = lack
    return conntrackCheckMs
  })
  const kubernetes =
    config.isolate === 'policies'
      ? (await import('./kubernetes.ts')).followKubernetes(context)
      : undefined

  let known = new Set<string>()
  const stopWatching = operator.watch((note) => {
    if (note.code === 'bridge-configured' || note.code === 'lease-granted') links.read()
    if (note.code === 'lease-granted' && !isFound({ attachment: note })) {
      const address = parseAddress(note.address)
      if (address) conntrack.forget(address, 'all')
    }
    if (note.code === 'lease-released') conntrack.released(note.address)
    if (note.code !== 'policy-written') return
    const all = policy.written?.flatMap(({ side }) => side.addresses) ?? []
    const added = all.filter(({ text }) => !known.has(text))
    known = new Set(all.map(({ text }) => text))
    // Its port on the other network may be new too.
    if (added.length > 0) links.read()
    for (const address of added) conntrack.forget(address, 'unanswered')
  })

  offers.startGate = (leases) => refusalOf(leases, { policy, conntrack, clock })
  offers.policy = {
    containers: containerLister(policy, firewallName(config.protocol) + policyTable.suffix),
    find: (name) => (kubernetes ?? policy.source).find?.(name) ?? [],
  }
  return {
    async close() {
      stopWatching()
      await checking.stop()
      await Promise.all([links.close(), conntrack.close(), kubernetes?.close()])
    },
  }
}

export const explain: FlowJudge = ({ from, to, port }, { policy, own, ipam }) => {
  const host = [...own.nextHops, ...ipam.subnets.map(({ prefix }) => gatewayOf(prefix))]
  const connection = { server: to, ...(port && { port }) }
  const [leaving, arriving] = [
    { direction: 'egress', own: from, peer: to } as const,
    { direction: 'ingress', own: to, peer: from } as const,
  ].map(
    (end) =>
      policy && explainPolicy(policy, { ...connection, ...end, isHost: isAmong(host, end.peer) }),
  )
  return { leaving, arriving }
}

export const metrics: readonly FeatureMetric[] = [
  {
    name: 'starling_policy_dropped_packets_total',
    type: 'counter',
    help: 'Packets that network policy dropped, for each isolated container of this host.',
    labels: { container: 'its name', address: 'its first address', direction: directions },
    read: async ({ policy }) =>
      ((await policy?.containers()) ?? []).flatMap(
        ({ name: container, addresses: [address = ''], ...rules }) =>
          directions
            .filter((direction) => rules[direction].isolated)
            .map((direction) => ({
              labels: { container, address, direction },
              value: rules[direction].droppedPackets,
            })),
      ),
  },
]

async function refusalOf(
  leases: readonly Lease[],
  { policy, conntrack, clock }: { policy: PolicyView; conntrack: Conntrack; clock: Clock },
): Promise<string> {
  const [lease] = leases
  if (!lease) return ''
  const addresses = leases.map(({ address }) => address)
  const judge = () => judgeStart(policy, lease, conntrack.errorOf(addresses))
  const waitsUntil = clock.now() + admittedMsMax
  const isReady = (): boolean => {
    const { isFinal, refusal } = judge()
    const admittedAt = refusal ? 0 : (policy.source.admittedAt?.(lease.address.text) ?? 0)
    return isFinal && !conntrack.isBusy && clock.now() >= Math.min(admittedAt, waitsUntil)
  }
  await until(clock, isReady, { everyMs: pollMs, withinMs: startMsMax })
  return judge().refusal
}
