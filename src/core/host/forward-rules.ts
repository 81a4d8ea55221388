/** Computes who belongs to the cluster and who else may call, for the rules of forwarded packets. */

import { isLinkLocal } from '../ip/address.ts'
import {
  contains,
  excludePrefixes,
  outermostPrefixes,
  type Prefix,
  singleAddressPrefix,
} from '../ip/prefix.ts'
import { type DesiredForwardRules, needsForwardRules } from '../kernel/resources.ts'
import { areSeparatedByNat } from '../records/nat-sites.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { NodeRecord } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { createThrottledCache, type FirewallDeps, firewallResource } from './firewall-resource.ts'
import type { IpForwardingResource } from './ip-forwarding-resource.ts'
import type { KernelResource } from './reconciler.ts'
import type { RuleLag } from './rule-lag.ts'
import { relayInterfaceNameOf } from './tunnel-guard.ts'

/** Computing the rules takes longer in a larger cluster. */
const pauseMsPerNode = 1

interface ForwardRulesDeps extends FirewallDeps {
  readonly records: RecordMap
  readonly own: OwnRecord
  readonly forwarding: IpForwardingResource
  mayHaveContainers(): boolean
}

export function createForwardRulesResource(
  context: AgentContext,
  deps: ForwardRulesDeps,
  lag: RuleLag,
): KernelResource<DesiredForwardRules | undefined> {
  const { router, recheck, own, forwarding, subnets, activeSubnets, extraPrefixes } = deps
  const { firewall } = context.config
  const throttledCache = createThrottledCache<DesiredForwardRules>(context, recheck)
  const rules = firewallResource(context, 'opening', () => {
    const isPurged = router.mode === 'purged'
    // A purge must not open the remaining containers to strangers.
    const allowFrom = isPurged && !deps.mayHaveContainers() ? undefined : firewall?.allowFrom
    const announced = isPurged && !allowFrom ? [] : outermostPrefixes(extraPrefixes())
    const opens = !isPurged && opensForwarding(context.config, announced)
    const forwards = forwarding.links !== undefined || subnets().length + announced.length > 0
    const policy = forwards
      ? { switchedOn: forwarding.switchedOn, hasTraffic: !isPurged }
      : undefined
    const settings = { opens, allowFrom, announced, policy }
    const needsCluster = needsForwardRules(settings)
    if (!needsCluster && !policy) return undefined
    const localState = [
      settings,
      subnets(),
      activeSubnets(),
      context.isInSync,
      own.uplink.name,
      router.paths.ownUnderlay,
      router.host.routableAddresses(),
      router.forwardingInterfaces,
    ]
    const revision = needsCluster ? router.reachableRevision + router.hostsRevision : 0
    // Until these rules name a new host's subnet, its containers count as strangers.
    const urgent = { revision: router.hostsRevision, pauseMs: deps.records.size * pauseMsPerNode }
    return throttledCache({ localState, revision, urgent }, () => ({
      ...settings,
      ...describeHost(context, deps),
      // Only the policy is left, so the steps of a purge need not rewrite anything.
      ...(isPurged && !needsCluster && { subnets: [], activeSubnets: [], uplinks: [], links: [] }),
      ...(needsCluster
        ? describeCluster(context, deps, lag.readPrefixes())
        : { remoteSubnets: [], cluster: [] }),
    }))
  })
  const resource = lag.watch(rules, (state) =>
    needsForwardRules(state) ? state.cluster : undefined,
  )
  let withholdsAddresses = firewall?.allowFrom !== undefined
  return {
    ...resource,
    get withholdsAddresses() {
      return withholdsAddresses
    },
    handleOutcome(desired, outcome) {
      // Only a missing table leaves the containers open. Other failures concern the rules that accept.
      if (!outcome.isAbsent) withholdsAddresses = false
      for (const family of outcome.dropPoliciesSet ?? [])
        context.note({ code: 'forward-policy-set', family })
      resource.handleOutcome?.(desired, outcome)
    },
    problem(failure) {
      const problem = resource.problem(failure)
      // Without either setting, only the policy of FORWARD can fail.
      const isOfPolicy = !firewall?.opensForwarding && !firewall?.allowFrom
      return problem?.code === 'firewall-failed' && isOfPolicy
        ? { ...problem, part: 'transit' }
        : problem
    },
  }
}

/** Without a bridge, only listed machines and announced prefixes have packets to let through. */
export const opensForwarding = (
  {
    firewall,
    bridge,
  }: { readonly firewall?: AgentContext['config']['firewall']; readonly bridge: string },
  announced: readonly Prefix[],
): boolean =>
  firewall?.opensForwarding === true &&
  (bridge !== '' || firewall.allowFrom !== undefined || announced.length > 0)

type ClusterAddresses = Pick<DesiredForwardRules, 'remoteSubnets' | 'cluster'>

function describeHost(
  context: AgentContext,
  { router, own, subnets, activeSubnets }: ForwardRulesDeps,
): Omit<DesiredForwardRules, keyof ClusterAddresses | 'opens' | 'allowFrom' | 'announced'> {
  const { bridge, pools } = context.config
  const uplinks = [
    own.uplink.name,
    ...router.forwardingInterfaces.filter((each) => each !== bridge),
  ]
  return {
    bridge,
    relay: relayInterfaceNameOf(context),
    pools,
    poolRanges: pools.flatMap(({ prefix }) =>
      excludePrefixes(prefix, router.locals.networksBesideBridge),
    ),
    subnets: outermostPrefixes(subnets()),
    activeSubnets: activeSubnets(),
    uplinks: [...new Set(uplinks)].filter((name) => name !== ''),
    links: router.host.namesOfAddressedLinks(),
  }
}

function describeCluster(
  { config, isInSync }: AgentContext,
  { router, records }: ForwardRulesDeps,
  reachable: readonly Prefix[],
): ClusterAddresses {
  const { ownUnderlay } = router.paths
  // The private address of a host at another site may be a stranger's here.
  const others = records
    .records()
    .filter(({ origin }) => origin !== config.self)
    .filter((record) => !record.nat || (ownUnderlay && !areSeparatedByNat(ownUnderlay, record)))
  const routed = [...reachable, ...(isInSync ? [] : router.installedPrefixes)]
  return clusterAddressesOf(config.pools, routed, others)
}

/** The cluster's packets come from the routed prefixes, and from the other hosts' own addresses. */
export const clusterAddressesOf = (
  pools: DesiredForwardRules['pools'],
  routed: readonly Prefix[],
  others: readonly NodeRecord[],
): ClusterAddresses => ({
  remoteSubnets: outermostPrefixes(
    routed.filter((each) => pools.some(({ prefix }) => contains(prefix, each))),
  ),
  cluster: outermostPrefixes([
    ...routed,
    ...others
      .flatMap(({ nextHops, paths }) => [...nextHops, ...(paths?.alternates ?? [])])
      .filter((address) => address.family === 4 || !isLinkLocal(address))
      .map(singleAddressPrefix),
  ]),
})
