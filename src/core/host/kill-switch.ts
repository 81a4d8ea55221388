/**
 * The kill switch: firewall rules that drop cluster traffic that would leave unencrypted. Unlike routes, the rules
 * remain if the WireGuard device disappears.
 */

import { gatewayOf } from '../ip/pool.ts'
import { contains, outermostPrefixes, type Prefix } from '../ip/prefix.ts'
import { type DesiredKillSwitchState, killSwitchTable } from '../kernel/tables/kill-switch.ts'
import { prefixContainsHostAddress, tunnelEndpointsOf } from '../paths/candidates.ts'
import { areSeparatedByNat } from '../records/nat-sites.ts'
import type { OwnRecord } from '../records/own-record.ts'
import type { RecordMap } from '../records/record-map.ts'
import { isRoutePermitted } from '../routing/route-selection.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { createThrottledCache, type FirewallDeps, nftTableResource } from './firewall-resource.ts'
import type { KernelResource } from './reconciler.ts'
import type { RuleLag } from './rule-lag.ts'

interface KillSwitchDeps extends FirewallDeps {
  readonly records: RecordMap
  readonly own: OwnRecord
  mayHaveContainers(): boolean
}

/**
 * Minimum interval between kill switch updates caused by changes on other nodes. The kill switch drops unencrypted
 * traffic, so a peer that turns encryption off is cut off for up to this long.
 */
const updateThrottleMs = 250

export function createKillSwitchResource(
  context: AgentContext,
  deps: KillSwitchDeps,
  lag: RuleLag,
): KernelResource {
  const {
    router,
    recheck,
    survey,
    subnets,
    activeSubnets,
    extraPrefixes,
    records,
    mayHaveContainers,
  } = deps
  const { encryption, wireguardDevice: device, bridge, port: probePort } = context.config
  const throttledCache = createThrottledCache<DesiredKillSwitchState>(
    context,
    recheck,
    updateThrottleMs,
  )
  let deliveries: DesiredKillSwitchState['deliveries'] = []
  const resource = nftTableResource(context, killSwitchTable, () => {
    if (!encryption || !device) return undefined
    const { isRequired } = deps.own.wireguard
    const pools = isRequired ? context.config.pools.map(({ prefix }) => prefix) : []
    // If encryption is required, keep the rules even after `starling purge` has removed our routes. Containers' packets
    // would otherwise take the default route in plaintext.
    if (router.mode === 'purged') return isRequired && mayHaveContainers() ? 'undecided' : undefined
    const { ownUnderlay } = router.paths
    // Block plaintext right away, without waiting to sync with the cluster. The node records on disk are good enough
    // to build the rules from.
    const sources = outermostPrefixes([...subnets(), ...router.paths.subnets])
    const gateways =
      bridge === ''
        ? []
        : (context.isInSync ? activeSubnets() : router.paths.subnets).map(gatewayOf)
    const announced = extraPrefixes()
    const locals = router.locals.allNetworks
    const aliens = outermostPrefixes(
      pools
        .flatMap((pool) => router.locals.prefixesUsedByHost(pool))
        .filter((one) => router.locals.isInPools(one)),
    )
    deliveries = [...sources, ...announced].flatMap((prefix) => {
      const isOnBridge = bridge !== '' && sources.some((one) => contains(one, prefix))
      const holders = router.locals.linksAttachedTo(prefix)
      // The prefix is temporarily on no interface, for example after a link lost its address. Keep restricting its
      // packets to the previous interface, or they would leak via the default route.
      if (!isOnBridge && holders.length === 0)
        return deliveries.filter((one) => one.prefix.text === prefix.text)
      if (isOnBridge && !sources.includes(prefix)) return []
      const names = [
        ...(isOnBridge ? [] : holders),
        ...router.locals.linksOfAlienRoutesIn(prefix),
      ].map(({ name }) => name)
      return { prefix, links: [...new Set(names)].sort() }
    })
    const { port } = encryption.advertised
    // Let WireGuard's port bypass connection tracking only if this host is not behind NAT (0 means no bypass). Behind
    // NAT, the host's firewall usually accepts only replies to tracked connections.
    const untrackedPort =
      !ownUnderlay?.nat && survey.untrackedFamilies(port).length === 2 ? port : 0
    const compute = (): DesiredKillSwitchState => {
      const encryptedRoutes = router.announced.all().flatMap((selected) => {
        const { prefix, origin, outcome } = selected
        const record = records.record(origin)
        if (
          !record ||
          !isRoutePermitted(selected) ||
          'onBridge' in outcome ||
          prefixContainsHostAddress(prefix, record)
        )
          return []
        return isRequired || record.wireguard ? { prefix, record } : []
      })
      const covered = outermostPrefixes(encryptedRoutes.map(({ prefix }) => prefix))
      const isInside = (own: Prefix) =>
        covered.some((one) => one.length < own.length && contains(one, own))
      const hosts = [...new Set(encryptedRoutes.map(({ record }) => record))]
        .filter((record) => !record.nat || (ownUnderlay && !areSeparatedByNat(ownUnderlay, record)))
        .flatMap(tunnelEndpointsOf)
        .filter((address) => !router.host.hasAddress(address))
      return {
        covered,
        pools,
        aliens,
        deliveries,
        untrackedPort,
        hosts,
        sources,
        gateways,
        device,
        bridge,
        probePort,
        own: outermostPrefixes([...sources, ...announced]),
        spared: outermostPrefixes([...locals, ...announced].filter(isInside)),
        inside: outermostPrefixes([...sources, ...announced, ...lag.readPrefixes()]),
      }
    }
    const revision = router.selectionCount
    return throttledCache(
      {
        localState: [
          sources,
          gateways,
          announced,
          locals,
          aliens,
          deliveries,
          ownUnderlay,
          untrackedPort,
        ],
        revision,
      },
      compute,
    )
  })
  return {
    ...lag.watch(resource, ({ inside }) => inside),
    withholdsAddresses: deps.own.wireguard.isRequired,
  }
}
