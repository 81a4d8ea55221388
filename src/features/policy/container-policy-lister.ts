/** Lists the traffic that each container on this host accepts, with the kernel's counts of dropped packets. */

import { runProgram } from '../../adapters/firewall/program.ts'
import { families } from '../../core/kernel/tables/table.ts'
import { compareStrings } from '../../core/text/compare-strings.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import type { ContainerPolicyLookup } from './api.ts'
import { describePeer, formatPorts } from './core/allowed/network-policy.ts'
import type { PolicyView } from './core/policy-view.ts'
import { isolationSetName, type PolicyDirection } from './core/rules/connection-rules.ts'
import type { LocalContainer } from './core/rules/rule-inputs.ts'
import type { IngressOrEgressInfo } from './proto/starling.ts'

export const createContainerPolicyLister = (
  policy: PolicyView,
  table: string,
): ContainerPolicyLookup['containers'] =>
  coalesceRuns(async () => {
    const { containers } = policy
    const ingress = await createPolicyDescriber(containers, 'ingress', table)
    const egress = await createPolicyDescriber(containers, 'egress', table)
    return containers
      .map((container) => ({
        name: container.name,
        addresses: container.addresses.map(({ text }) => text),
        port: container.port?.name ?? '',
        ingress: ingress(container),
        egress: egress(container),
      }))
      .sort((a, b) => compareStrings(a.name, b.name))
  })

async function createPolicyDescriber(
  containers: readonly LocalContainer[],
  direction: PolicyDirection,
  table: string,
): Promise<(container: LocalContainer) => IngressOrEgressInfo> {
  const isolated = containers
    .filter((each) => each[direction].rules)
    .flatMap(({ addresses }) => addresses)
  const dropped = new Map<string | undefined, number>()
  for (const v of families.filter((each) => isolated.some(({ family }) => family === each))) {
    // Ignore errors: if the nftables table is missing, it has dropped no packets. `starling status` reports why it is
    // missing.
    const listing = await runProgram([
      'nft',
      'list',
      'set',
      'inet',
      table,
      isolationSetName(direction, v),
    ]).catch(() => '')
    for (const [, address, packets] of listing.matchAll(/(\S+) counter packets (\d+)/g))
      dropped.set(address, Number(packets))
  }
  return ({ addresses, [direction]: { rules, reason } }) => ({
    isolated: rules !== undefined,
    reason,
    allowed: (rules ?? []).flatMap(({ peers, ports, by }) => {
      const rest = { ports: formatPorts(ports), by }
      return peers.flatMap(describePeer).map((text) => ({ peers: text, ...rest }))
    }),
    droppedPackets: addresses.reduce((sum, { text }) => sum + (dropped.get(text) ?? 0), 0),
  })
}
