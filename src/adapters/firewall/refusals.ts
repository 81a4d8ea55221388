/** Finds the chains of the host's firewall that refuse traffic which starling needs. */

import { gatewayOf } from '../../core/ip/pool.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { FirewallNeed, FirewallSite } from '../../core/kernel/firewall-needs.ts'
import {
  type BaseChain,
  type ChainsByFamily,
  evaluateChains,
  evaluateIgnoringUnknownRules,
  type FirewallFlow,
  type NetfilterHook,
  sampleFlowOfStranger,
} from './evaluate-chains.ts'

export interface ChainRefusal {
  readonly need: FirewallNeed
  readonly flow: FirewallFlow
  readonly chain: BaseChain
  readonly rule: string
  /** False if a rule that we cannot evaluate, such as one with a set, may admit the flow. */
  readonly isCertain: boolean
}

/** Returns a refusal for each chain and each flow of the needs that the chain drops. */
export const findRefusals = (
  chainsByFamily: ChainsByFamily,
  needs: readonly FirewallNeed[],
  site: FirewallSite,
): ChainRefusal[] =>
  needs.flatMap((need) =>
    [...chainsByFamily].flatMap(([family, chains]) =>
      chains.flatMap((chain) =>
        flowsOf(need, site, chain.hook)
          .filter((flow) => flow.family === family)
          .flatMap((flow) => refusalOf({ need, flow, chain }, site) ?? []),
      ),
    ),
  )

function refusalOf(
  candidate: Pick<ChainRefusal, 'need' | 'flow' | 'chain'>,
  { opens, peers, uplink }: FirewallSite,
): ChainRefusal | undefined {
  const { need, chain } = candidate
  if (opens && chain.hook === 'forward' && chain.isOpenable) return undefined
  const droppingRule = (flow: FirewallFlow) => {
    const { type, by } = evaluateIgnoringUnknownRules(chain, flow)
    return type === 'drop' ? by : undefined
  }
  let flow: FirewallFlow | undefined = candidate.flow
  const rule = droppingRule(flow)
  if (rule === undefined) return undefined
  // The operator may have opened the port only for the cluster. Without peers, our own address stands for the LAN.
  if (need.kind === 'port' && uplink) {
    const sources = peers.filter(({ family }) => family === uplink.address.family)
    flow = (sources.length > 0 ? sources : [uplink.address])
      .map((from) => ({ ...candidate.flow, from }))
      .find(droppingRule)
  }
  // If the same rule drops the flow without DNAT, another need covers it.
  if (!flow || (need.kind === 'dnat' && rule === droppingRule({ ...flow, isDnat: false })))
    return undefined
  return { need, flow, chain, rule, isCertain: evaluateChains([chain], flow).verdict === 'drop' }
}

/** Returns the first packets of a need's connections, if they pass `hook`. */
function flowsOf(need: FirewallNeed, site: FirewallSite, hook: NetfilterHook): FirewallFlow[] {
  const { bridge, subnets, uplink } = site
  const arriving = (flows: FirewallFlow[]) => (hook === 'input' ? flows : [])
  const forwarded = (flows: FirewallFlow[]) => (hook === 'forward' ? flows : [])
  const between = (iif: string, oif: string) =>
    subnets.map((subnet): FirewallFlow => ({ ...flowWithin(subnet), iif, oif }))
  const toGateway = (iif: string, subnet: Prefix): FirewallFlow => ({
    ...flowWithin(subnet),
    to: gatewayOf(subnet),
    iif,
    destinationKind: 'to this host',
  })
  switch (need.kind) {
    case 'port': {
      if (!uplink) return []
      const { protocol, port, group: to = uplink.address } = need
      const flow = { ...sampleFlowOfStranger(to.family), to, iif: uplink.name, protocol, port }
      return arriving([{ ...flow, destinationKind: 'to this host' }])
    }
    case 'gateway-port': {
      const flows = subnets
        .filter(({ family }) => family === (need.from?.family ?? family))
        .map((subnet) => ({ ...toGateway(need.bridge, subnet), from: need.from ?? subnet }))
        .flatMap((flow) => protocols.map((protocol) => ({ ...flow, protocol, port: need.port })))
      return hook === 'prerouting' ? flows : arriving(flows)
    }
    case 'forwarding':
      return forwarded([
        ...between(bridge, uplink?.name ?? ''),
        ...between(uplink?.name ?? '', bridge),
      ])
    case 'relay':
      return forwarded(between(need.device, need.device))
    case 'dnat':
      return [
        ...arriving(subnets.map((subnet) => toGateway(bridge, subnet))),
        ...forwarded(between(bridge, uplink?.name ?? '')),
      ].map((flow) => ({ ...flow, isDnat: true }))
    default:
      return need satisfies never
  }
}

const protocols = ['udp', 'tcp'] as const

const flowWithin = (subnet: Prefix): FirewallFlow => ({
  family: subnet.family,
  from: subnet,
  to: subnet,
  isReply: false,
})
