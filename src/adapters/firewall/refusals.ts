/** Finds the chains of the host's firewall that refuse traffic which starling needs. */

import type { Address } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { overlaps, type Prefix } from '../../core/ip/prefix.ts'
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
import { firewalldTableName } from './nft-chains.ts'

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
          .flatMap((flow) => refusalsOf({ need, flow, chain }, site)),
      ),
    ),
  )

function refusalsOf(
  { need, flow, chain }: Pick<ChainRefusal, 'need' | 'flow' | 'chain'>,
  { opens, peers, uplink }: FirewallSite,
): ChainRefusal[] {
  if (opens && chain.hook === 'forward' && chain.isOpenable) return []
  const droppingRule = (each: FirewallFlow) => {
    const { type, by } = evaluateIgnoringUnknownRules(chain, each)
    return type === 'drop' ? by : undefined
  }
  let flows = [flow]
  const isToHosts =
    need.kind === 'outgoing' && !need.group && !need.isInPool && !need.isToContainers
  if ((need.kind === 'port' || isToHosts) && uplink) {
    // The operator may have opened the port only for the cluster. Without peers, our own address stands for the LAN.
    const withPeer = (peer: Address) => ({ ...flow, [isToHosts ? 'to' : 'from']: peer })
    const others = peers.filter(({ family }) => family === uplink.address.family)
    flows = (others.length > 0 ? others : [uplink.address]).map(withPeer)
    // A rule for single hosts is a ban and no closed port, whereas a zone of firewalld has ports of its own.
    const isClosed = [flow, withPeer(uplink.address)].some(droppingRule)
    if (!isClosed && chain.origin.table !== firewalldTableName) return []
  }
  return flows.flatMap((each) => {
    const rule = droppingRule(each)
    // If the same rule drops the flow without DNAT, another need covers it.
    if (!rule || (need.kind === 'dnat' && rule === droppingRule({ ...each, isDnat: false })))
      return []
    const isCertain = evaluateChains([chain], each).verdict === 'drop'
    return { need, flow: each, chain, rule, isCertain }
  })
}

/** Returns the first packets of a need's connections, if they pass `hook`. */
export function flowsOf(
  need: FirewallNeed,
  site: FirewallSite,
  hook: NetfilterHook,
): FirewallFlow[] {
  const { bridge, pools, subnets, uplink, opens, networks = [] } = site
  const linkOf = (from: Prefix) =>
    networks.find(
      ({ link, prefix }) => link !== bridge && from.length > 0 && overlaps(prefix, from),
    )?.link ??
    uplink?.name ??
    ''
  const arriving = (flows: FirewallFlow[]) => (hook === 'input' ? flows : [])
  const forwarded = (flows: FirewallFlow[]) => (hook === 'forward' ? flows : [])
  const between = (iif: string, oif: string) =>
    subnets.map(
      (subnet): FirewallFlow => ({
        ...flowWithin(subnet),
        iif,
        oif,
        mark: opens ? 'early' : undefined,
      }),
    )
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
    case 'outgoing': {
      if (!uplink || hook !== 'output') return []
      const { protocol, port, group, isInPool } = need
      const sent = { iif: '', protocol, port, destinationKind: 'any' } as const
      if (need.isToContainers) return between('', bridge).map((flow) => ({ ...flow, ...sent }))
      if (isInPool)
        return pools.map((pool) => ({
          ...flowWithin(pool),
          ...sent,
          sourcePort: port,
          oif: uplink.name,
        }))
      const flow = sampleFlowOfStranger((group ?? uplink.address).family)
      return [{ ...flow, ...sent, from: uplink.address, to: group ?? flow.to, oif: uplink.name }]
    }
    case 'gateway-port': {
      const iif = need.bridge || (need.from ? linkOf(need.from) : '')
      const flows = subnets
        .filter(({ family }) => family === (need.from?.family ?? family))
        .map((subnet) => ({ ...toGateway(iif, subnet), from: need.from ?? subnet }))
        .flatMap((flow) => protocols.map((protocol) => ({ ...flow, protocol, port: need.port })))
      return hook === 'prerouting' ? flows : arriving(flows)
    }
    case 'forwarding':
      return forwarded([
        ...between(bridge, uplink?.name ?? ''),
        ...between(uplink?.name ?? '', bridge),
        ...between(bridge, uplink?.name ?? '').flatMap((flow) =>
          opens ? { ...flow, to: sampleFlowOfStranger(flow.family).to, mark: undefined } : [],
        ),
      ])
    case 'listed':
      return forwarded(
        [bridge, uplink?.name ?? '']
          .flatMap((oif) => between(linkOf(need.from), oif))
          .filter(({ family }) => family === need.from.family)
          .flatMap((flow) =>
            pools
              .filter(({ family }) => family === flow.family)
              .map((pool) => ({
                ...flow,
                from: need.from,
                to: flow.oif === bridge ? flow.to : pool,
                mark: 'early' as const,
              })),
          ),
      )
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
