/** Checks that other programs' firewall rules let containers' packets pass. */

import { type ForwardingChain, makeSamplePacketsForPool } from '../../adapters/doctor/forwarding.ts'
import { evaluateIgnoringUnknownRules } from '../../adapters/firewall/evaluate-chains.ts'
import { parseIptablesChains } from '../../adapters/firewall/iptables-chains.ts'
import {
  type IptablesVariantDump,
  parseIptablesTable,
} from '../../adapters/firewall/iptables-variants.ts'
import { commandsOr } from '../../core/codes/host.ts'
import { describeFirewallNeed } from '../../core/kernel/firewall-needs.ts'
import { formatShortList } from '../../core/text/format-list.ts'
import {
  unrestrictedForwardingAdvice,
  unrestrictedForwardingWarning,
} from '../unrestricted-forwarding.ts'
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
    fix: 'Run the commands in the line, or `starling up --open-firewall`.',
    evaluate: (facts) =>
      evaluateFactIfKnown(facts.forwarding, 'firewalld', (chains) => {
        const own = chains.filter(({ table }) => table === 'firewalld')
        if (own.length === 0) return okFinding('firewalld does not run')
        const verdicts = own.flatMap((chain) => chain.verdicts)
        const directions = (['from', 'to'] as const).filter((direction) =>
          verdicts.some((each) => each.direction === direction && each.verdict === 'drop'),
        )
        if (directions.length === 0) return okFinding("firewalld lets containers' packets through")
        return dropFindingFor(facts)(
          `firewalld rejects packets ${directions.join(' and ')} containers`,
          firewalldAdvice(facts),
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
  {
    code: 'ports',
    failureDescription:
      "The firewall refuses new connections to the agent's ports, from other hosts or from containers.",
    fix: 'Run the commands in the line, or `starling up --open-firewall`.',
    evaluate: ({ firewall }) =>
      evaluateFactIfKnown(firewall, "the agent's ports", ({ refusals }) => {
        const findings = [
          refusals.port ?? [],
          refusals.outgoing ?? [],
          refusals['gateway-port'] ?? [],
        ]
          .flat()
          .map(({ needs, rule, commands }) =>
            failureFinding(
              `the firewall refuses ${needs.map(describeFirewallNeed).join(' and ')}: ${rule}`,
              commandsOr(commands, 'remove that rule, or accept these ports before it'),
            ),
          )
        return findings.length > 0 ? findings : okFinding("no rule refuses the agent's ports")
      }),
  },
  ...bridgeChecks,
  {
    code: 'forward-unlimited',
    group: 'firewall',
    failureDescription:
      'starling has switched forwarding on, and no firewall limits it: the host routes for anybody.',
    fix: 'Run `starling set allowFrom=none`, or list the machines that may reach containers.',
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
    return dropFindingFor(facts)(`${which} drops forwarded packets`, nftChainAdvice(chain, facts))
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

function firewalldAdvice({ firewall }: DoctorFacts): string {
  const { commands = [] } = (firewall.isKnown && firewall.value.refusals.forwarding) || {}
  return commandsOr(commands, 'start the agent with --open-forward')
}

/**
 * Beside a running agent, dropped packets are a failure only if `status` reports them too. The others are those that
 * the operator filters on purpose, and those from other hosts while there are none.
 */
const dropFindingFor = ({ agent, firewall }: DoctorFacts): typeof failureFinding =>
  agent && firewall.isKnown && !firewall.value.blockage ? warningFinding : failureFinding

function checkPolicies(all: readonly IptablesVariantDump[], facts: DoctorFacts): OneOrMoreFindings {
  const { setup } = facts
  const closed = variantsThatDropTraffic(all, facts)
  if (closed.length > 0) {
    const programs = closed.map(({ program }) => program)
    const accepts = ['-i', '-o'].map(
      (direction) => `iptables -I FORWARD ${direction} ${setup.bridge} -j ACCEPT`,
    )
    return dropFindingFor(facts)(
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
