/** Computes who belongs to the cluster and who else may call, for the rules of `openForward` and `allowFrom`. */

import { contains, excludePrefixes, outermostPrefixes } from '../ip/prefix.ts'
import type { DesiredForwardRules } from '../kernel/resources.ts'
import { areSeparatedByNat } from '../records/nat-sites.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { createThrottledCache, type FirewallDeps, firewallResource } from './firewall-resource.ts'
import { sourcePrefixesOfClusterTraffic } from './forward-policy.ts'
import type { KernelResource } from './reconciler.ts'
import { relayInterfaceNameOf } from './tunnel-guard.ts'

interface ForwardRulesDeps extends FirewallDeps {
  readonly records: RecordMap
  readonly own: OwnRecord
  mayHaveContainers(): boolean
}

export function createForwardRulesResource(
  context: AgentContext,
  deps: ForwardRulesDeps,
): KernelResource<DesiredForwardRules | undefined> {
  const { router, recheck, own, subnets, activeSubnets, extraPrefixes, mayHaveContainers } = deps
  const { opensForwarding, allowFrom } = context.config.firewall ?? {}
  const throttledCache = createThrottledCache<DesiredForwardRules>(context, recheck)
  const resource = firewallResource(context, 'opening', () => {
    const isPurged = router.mode === 'purged'
    // A purge must not open the remaining containers to strangers.
    if (isPurged && !(allowFrom && mayHaveContainers())) return undefined
    const opensBridge = opensForwarding && context.config.bridge !== ''
    if (!opensBridge && !allowFrom && extraPrefixes().length === 0) return undefined
    const localState = [
      subnets(),
      activeSubnets(),
      extraPrefixes(),
      context.isInSync,
      isPurged,
      own.uplink.name,
      router.paths.ownUnderlay,
      router.host.routableAddresses(),
      router.forwardingInterfaces,
    ]
    const revision = router.reachableRevision + router.nextHopsRevision
    return throttledCache({ localState, revision }, () => computeForwardRules(context, deps))
  })
  let withholdsAddresses = allowFrom !== undefined
  return {
    ...resource,
    get withholdsAddresses() {
      return withholdsAddresses
    },
    handleOutcome(desired, outcome) {
      // Only a missing table leaves the containers open. Other failures concern the rules that accept.
      if (!outcome.isAbsent) withholdsAddresses = false
      resource.handleOutcome?.(desired, outcome)
    },
  }
}

function computeForwardRules(
  context: AgentContext,
  { router, records, own, subnets, activeSubnets, extraPrefixes }: ForwardRulesDeps,
): DesiredForwardRules {
  const { self, firewall, bridge, pools } = context.config
  const { ownUnderlay } = router.paths
  const routed = [
    ...router.reachablePrefixes,
    ...(context.isInSync ? [] : router.installedPrefixes),
  ]
  // The private address of a host at another site may be a stranger's here.
  const others = records
    .records()
    .filter(({ origin }) => origin !== self)
    .filter((record) => !record.nat || (ownUnderlay && !areSeparatedByNat(ownUnderlay, record)))
  const uplinks = [
    own.uplink.name,
    ...router.forwardingInterfaces.filter((each) => each !== bridge),
  ]
  return {
    opens: firewall?.opensForwarding === true && router.mode !== 'purged',
    allowFrom: firewall?.allowFrom,
    bridge,
    relay: relayInterfaceNameOf(context),
    pools,
    poolRanges: pools.flatMap(({ prefix }) =>
      excludePrefixes(prefix, router.locals.networksBesideBridge),
    ),
    subnets: outermostPrefixes(subnets()),
    activeSubnets: activeSubnets(),
    announced: outermostPrefixes(extraPrefixes()),
    remoteSubnets: outermostPrefixes(
      routed.filter((each) => pools.some(({ prefix }) => contains(prefix, each))),
    ),
    cluster: sourcePrefixesOfClusterTraffic(routed, others),
    uplinks: [...new Set(uplinks)].filter((name) => name !== ''),
    links: router.host.namesOfAddressedLinks(),
  }
}
