/** Adds to the desired forward rules what starling's own table must know about the host's other programs. */

import type { DesiredForwardRules } from '../../../core/kernel/resources.ts'
import type { ForwardTableState } from '../../../core/kernel/tables/forward.ts'
import type { MarkCarrier } from '../../../core/kernel/tables/forward-marks.ts'
import { isInterfaceNameUsableInRules } from '../../../core/kernel/tables/table.ts'
import { isRuntimeBridgeName } from '../../../core/text/device-names.ts'
import {
  type DockerBridge,
  dockerBridgesInIptables,
  dockerBridgesInNftables,
  dockerNftTableName,
  hasDockerChains,
  isNamedByDocker,
} from '../docker/bridges.ts'
import { type BaseChain, isOnForwardingPath } from '../evaluate-chains.ts'
import { findFirewalldLimits } from './firewalld-limits.ts'
import { withoutAgents } from './own-chains.ts'
import type { FirewallSnapshot } from './snapshot.ts'

export function planTable(
  desired: DesiredForwardRules,
  snapshot: FirewallSnapshot,
): ForwardTableState {
  const { opens, allowFrom, bridge, pools, links } = desired
  const uplinks = usableNames([...desired.uplinks, ...snapshot.defaultRouteLinks])
  // Docker's rules may be among those that cannot be read, and they admit anybody.
  const isBlind = opens && snapshot.isIptablesUnreadable
  const dockerBridges =
    findDockerBridges(snapshot) ?? (isBlind && links.some(isNamedByDocker) ? [] : undefined)
  const dockersByName = new Map(dockerBridges?.map((each) => [each.name, each]))
  const isDockers = (link: string) => isNamedByDocker(link) || dockersByName.has(link)
  const separation = {
    otherLinks: usableNames([bridge, ...uplinks, ...links.filter((link) => !isDockers(link))]),
    sharedUplinks: uplinks.filter(isDockers),
  }
  return {
    ...desired,
    allowFrom: allowFrom ?? (isBlind ? [] : undefined),
    uplinks,
    docker: opens && bridge !== '' && dockerBridges ? separation : undefined,
    firewalld: opens ? findFirewalldLimits(desired, snapshot) : undefined,
    runtimeBridges: usableNames([...dockersByName.keys(), ...links.filter(isRuntimeBridgeName)])
      .filter((link) => !dockersByName.get(link)?.isInternal)
      .filter((link) => link !== bridge && !uplinks.includes(link)),
    // Once Docker runs, it would have switched forwarding on too, and the policy of FORWARD limits it.
    closedFamilies: (allowFrom ? pools : [])
      .map(({ prefix }) => prefix.family)
      .filter(
        (v) => snapshot.forwarding[v] === 'switched-on' && !snapshot.routerFamilies.includes(v),
      ),
    uplinkMacs: uplinks.flatMap((link) => snapshot.macsByBridge.get(link) || []),
    markCarrier: chooseMarkCarrier(snapshot),
  }
}

const usableNames = (links: readonly string[]): string[] =>
  [...new Set(links)].filter(isInterfaceNameUsableInRules).sort()

/** Returns undefined if Docker has no rules on this host. */
function findDockerBridges({ iptables, nftTables }: FirewallSnapshot): DockerBridge[] | undefined {
  const bridgesByTable = [
    ...iptables
      .map(({ filter }) => filter)
      .filter(hasDockerChains)
      .map(dockerBridgesInIptables),
    ...[...nftTables]
      .filter(
        ([name, { chains }]) => name.endsWith(` ${dockerNftTableName}`) || chains.has('DOCKER'),
      )
      .map(([, { chains }]) => dockerBridgesInNftables(chains)),
  ]
  return bridgesByTable.length > 0 ? bridgesByTable.flat() : undefined
}

function chooseMarkCarrier(snapshot: FirewallSnapshot): MarkCarrier | undefined {
  const bases = Object.values(snapshot.chains).flat().map(withoutAgents)
  const markUsesAt = (isWanted: (base: BaseChain) => boolean) =>
    bases.filter(isWanted).flatMap(({ rules, tableChains }) => {
      const reached = new Set(rules)
      for (const { action } of reached)
        if ('chain' in action)
          for (const rule of tableChains.get(action.chain)?.rules ?? []) reached.add(rule)
      return [...reached].flatMap(({ markUse }) => markUse ?? [])
    })
  const seesOurMarks = ({ hook, origin }: BaseChain) =>
    hook === 'forward' && !(origin.type === 'iptables' && origin.table === 'mangle')
  if (markUsesAt(isOnForwardingPath).includes('sets-byte') || markUsesAt(seesOurMarks).length > 0)
    return undefined
  const chains = bases.flatMap(({ tableChains }) => [...tableChains.values()])
  const isTaken =
    snapshot.hasOtherMarkUser ||
    snapshot.failures.length > 0 ||
    chains.some(({ rules }) => rules.some((rule) => rule.usesConnectionMark))
  // Beside marked connections, a packet without a connection keeps its own mark after the forward hook.
  return isTaken || markUsesAt(({ hook }) => hook === 'postrouting')[0] ? 'packet' : 'connection'
}
