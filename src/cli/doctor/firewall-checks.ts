/** Checks that other programs' firewall rules let containers' packets pass. */

import { type ForwardingChain, makeSamplePacketsForPool } from '../../adapters/doctor/forwarding.ts'
import { parseIptablesChains } from '../../adapters/firewall/iptables-chains.ts'
import {
  type IptablesVariantDump,
  parseIptablesTable,
} from '../../adapters/firewall/iptables-variants.ts'
import { evaluateIgnoringUnknownRules } from '../../adapters/firewall/verdict.ts'
import { overlaps } from '../../core/ip/prefix.ts'
import { formatShortList } from '../../core/text/listed.ts'
import {
  unrestrictedForwardingAdvice,
  unrestrictedForwardingWarning,
} from '../unlimited-forwarding.ts'
import {
  type DoctorCheck,
  type DoctorFacts,
  evaluateFactIfKnown,
  failureFinding,
  inconclusiveFinding,
  type OneOrMoreFindings,
  okFinding,
  warningFinding,
} from './check.ts'

/**
 * Puts the checks in the report's firewall section. The checks are skipped if the agent manages no bridge, because
 * they need the bridge to identify container traffic.
 */
export const defineFirewallChecks = (checks: readonly DoctorCheck[]): DoctorCheck[] =>
  checks.map((check) => ({
    ...check,
    group: 'firewall',
    evaluate: (facts) => (facts.setup.bridge === '' ? [] : check.evaluate(facts)),
  }))

const bridgeChecks = defineFirewallChecks([
  {
    code: 'forward-policy',
    failureDescription:
      'iptables drops forwarded packets, and no rule accepts those to and from the bridge.',
    fix: 'Start the agent with --open-forward.',
    evaluate: (facts) =>
      evaluateFactIfKnown(facts.iptables, 'iptables', (all) => checkPolicies(all, facts)),
  },
  {
    code: 'forward-chain',
    failureDescription: 'A chain of nftables drops packets between containers of different hosts.',
    fix: 'Start the agent with --open-forward, or accept iifname "starling0" and oifname "starling0" in that chain.',
    evaluate: (facts) =>
      evaluateFactIfKnown(facts.forwarding, 'nftables', (chains) => {
        const findings = chains
          .filter(({ table }) => table !== 'firewalld')
          .flatMap((chain) => checkChain(chain, facts))
        return findings.length > 0
          ? findings
          : okFinding('no chain of nftables drops forwarded packets')
      }),
  },
  {
    code: 'firewalld',
    failureDescription: 'firewalld rejects packets from or to containers.',
    fix: 'Make the pool a source of the zone trusted, and open the ports of the agents and the tunnel.',
    evaluate: (facts) =>
      evaluateFactIfKnown(facts.forwarding, 'firewalld', (chains) => {
        const own = chains.filter(({ table }) => table === 'firewalld')
        if (own.length === 0) return okFinding('firewalld does not run')
        const verdicts = own.flatMap((chain) => chain.verdicts)
        const directions = (['from', 'to'] as const).filter((direction) =>
          verdicts.some((each) => each.direction === direction && each.verdict === 'drop'),
        )
        if (directions.length === 0) return okFinding("firewalld lets containers' packets through")
        return failureFinding(
          `firewalld rejects packets ${directions.join(' and ')} containers`,
          firewalldFixCommands(facts),
        )
      }),
  },
  {
    code: 'bridge-filter',
    failureDescription:
      'Bridged packets pass iptables, which drops them: not even containers of one host reach each other.',
    fix: 'Start the agent with --open-forward, or switch the setting off unless Kubernetes needs it.',
    evaluate: checkBridgeFilter,
  },
])

export const firewallChecks: readonly DoctorCheck[] = [
  ...bridgeChecks,
  {
    code: 'forward-unlimited',
    group: 'firewall',
    failureDescription:
      'starling has switched forwarding on, and no firewall limits it: the host routes for anybody.',
    fix: 'Start the agent with --open-forward, and set the policy of FORWARD to DROP.',
    // Never report `ok`. When `starling doctor` runs in a container it cannot detect this problem, so finding nothing
    // proves nothing.
    evaluate: ({ unlimited }) =>
      unlimited.length > 0
        ? warningFinding(unrestrictedForwardingWarning(unlimited), unrestrictedForwardingAdvice)
        : [],
  },
]

/** Suggests `commands`, and also `--open-forward` unless the agent is already running with that flag. */
const openForwardAdvice = (
  { setup, agent }: Pick<DoctorFacts, 'setup' | 'agent'>,
  commands: string,
): string =>
  setup.opensForwarding && agent ? commands : `start the agent with --open-forward; or ${commands}`

function checkChain(chain: ForwardingChain, facts: DoctorFacts): OneOrMoreFindings {
  const { family, table, name, policy, verdicts } = chain
  const which = `chain ${name} of table ${family} ${table}`
  if (verdicts.some(({ verdict }) => verdict === 'drop'))
    return failureFinding(`${which} drops forwarded packets`, nftChainAdvice(chain, facts))
  const uncertain = verdicts.find(({ verdict }) => verdict === 'unknown')
  if (!uncertain || policy !== 'drop') return []
  return inconclusiveFinding(
    `${which} drops what it does not accept, and ${uncertain.by}`,
    'starling explain FROM TO',
  )
}

function nftChainAdvice(
  { family, table, name, hook }: ForwardingChain,
  facts: DoctorFacts,
): string {
  const { bridge, pools } = facts.setup
  const insertRuleCommands = (conditions: readonly string[]): string =>
    conditions.map((each) => `nft insert rule ${family} ${table} ${name} ${each} accept`).join('; ')
  if (hook === 'forward')
    return openForwardAdvice(facts, insertRuleCommands([`iifname ${bridge}`, `oifname ${bridge}`]))
  // For any hook except `forward`, match container traffic by address instead of by bridge name. Only the `forward`
  // hook knows both the input and the output interface.
  return insertRuleCommands(
    pools.flatMap((pool) =>
      ['saddr', 'daddr'].map((word) => `${pool.family === 4 ? 'ip' : 'ip6'} ${word} ${pool.text}`),
    ),
  )
}

/**
 * Returns the firewall-cmd commands that allow container traffic. The commands normally add the containers' address
 * pool to the `trusted` zone. If the pool overlaps the LAN, they open only the bridge, because trusting the pool would
 * expose the whole host to the LAN.
 */
function firewalldFixCommands({ setup, routes, uplink }: DoctorFacts): string {
  const isLanInside = routes.routes.some(
    ({ link, isOnLink, prefix }) =>
      link === uplink && isOnLink && setup.pools.some((pool) => overlaps(pool, prefix)),
  )
  const opening = isLanInside
    ? [
        // Put the bridge in the `docker` zone, because Docker rejects a bridge that is in any other zone.
        '--info-zone=docker || firewall-cmd --permanent --new-zone=docker',
        '--zone=docker --set-target=ACCEPT',
        `--zone=docker --change-interface=${setup.bridge}`,
        '--new-policy=starling',
        '--policy=starling --set-target=ACCEPT',
        '--policy=starling --add-ingress-zone=ANY',
        '--policy=starling --add-egress-zone=docker',
      ]
    : [`--zone=trusted ${setup.pools.map(({ text }) => `--add-source=${text}`).join(' ')}`]
  const ports = [`${setup.port}/tcp`, ...(setup.isTunnelEnabled ? [`${setup.tunnelPort}/udp`] : [])]
  if (setup.wireguardPort) ports.push(`${setup.wireguardPort}/udp`)
  return [
    ...[...opening, ports.map((port) => `--add-port=${port}`).join(' ')].map(
      (what) => `firewall-cmd --permanent ${what}`,
    ),
    'firewall-cmd --reload',
  ].join(' && ')
}

function checkPolicies(all: readonly IptablesVariantDump[], facts: DoctorFacts): OneOrMoreFindings {
  const { setup } = facts
  const closed = variantsThatDropTraffic(all, facts)
  if (closed.length > 0) {
    const programs = closed.map(({ program }) => program)
    const accepts = ['-i', '-o'].map(
      (direction) => `iptables -I FORWARD ${direction} ${setup.bridge} -j ACCEPT`,
    )
    return failureFinding(
      `FORWARD drops packets that no rule accepts (${formatShortList(programs)})`,
      openForwardAdvice(facts, accepts.join('; ')),
    )
  }
  const policies = all.map(({ program, saveOutput }) => `${program} ${forwardPolicyOf(saveOutput)}`)
  return okFinding(
    `FORWARD lets containers' packets through (${policies.join(', ') || 'no iptables'})`,
  )
}

/**
 * Returns the iptables variants whose FORWARD chain drops container traffic. A chain counts even if it lets some of
 * that traffic through.
 */
const variantsThatDropTraffic = (
  all: readonly IptablesVariantDump[],
  { setup, uplink }: DoctorFacts,
): readonly IptablesVariantDump[] =>
  all.filter(({ family, saveOutput }) => {
    const chains = parseIptablesChains(saveOutput).filter(({ isOpenable }) => isOpenable)
    const packets = setup.pools
      .filter((pool) => pool.family === family)
      .flatMap((pool) => makeSamplePacketsForPool(pool, { ...setup, uplink }))
    return packets.some((packet) =>
      chains.some((chain) => evaluateIgnoringUnknownRules(chain, packet).type === 'drop'),
    )
  })

const forwardPolicyOf = (saved: string): string =>
  parseIptablesTable(saved, 'filter').chains.get('FORWARD') ?? 'ACCEPT'

function checkBridgeFilter(facts: DoctorFacts): OneOrMoreFindings {
  const { sysctls, iptables } = facts
  const on = ([4, 6] as const).filter(
    (family) =>
      sysctls.get(`bridge/bridge-nf-call-${family === 4 ? 'iptables' : 'ip6tables'}`) === '1',
  )
  if (on.length === 0) return okFinding('frames on bridges do not pass iptables')
  if (!iptables.isKnown) {
    return inconclusiveFinding(
      `frames on bridges pass iptables, whose rules are not known: ${iptables.why}`,
      iptables.fix,
    )
  }
  const closed = variantsThatDropTraffic(iptables.value, facts).filter(({ family }) =>
    on.includes(family),
  )
  if (closed.length === 0)
    return okFinding('frames on bridges pass iptables, which lets them through')
  return warningFinding(
    'frames on bridges pass iptables, which drops them: containers of one host do not reach each other',
    'start the agent with --open-forward; or, where no Kubernetes needs it, sysctl -w net.bridge.bridge-nf-call-iptables=0',
  )
}
