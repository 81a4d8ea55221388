/** Checks that other programs' firewall rules let containers' packets pass. */

import { type ForwardingChain, packetsIn } from '../../adapters/doctor/forwarding.ts'
import { type Flavour, savedTable } from '../../adapters/firewall/flavours.ts'
import { parseSaved } from '../../adapters/firewall/iptables-chains.ts'
import { usualEndOf } from '../../adapters/firewall/verdict.ts'
import { overlaps } from '../../core/ip/prefix.ts'
import { listed } from '../../core/text/listed.ts'
import { unlimitedFix, unlimitedText } from '../unlimited-forwarding.ts'
import { type Check, type Facts, type Findings, fail, judged, ok, unknown, warn } from './check.ts'

/**
 * Puts checks in the firewall group. They are skipped without a managed bridge, because container traffic cannot be
 * identified then.
 */
export const ofFirewall = (checks: readonly Check[]): Check[] =>
  checks.map((check) => ({
    ...check,
    group: 'firewall',
    judge: (facts) => (facts.setup.bridge === '' ? [] : check.judge(facts)),
  }))

const bridgeChecks = ofFirewall([
  {
    code: 'forward-policy',
    wrong: 'iptables drops forwarded packets, and no rule accepts those to and from the bridge.',
    fix: 'Start the agent with --open-forward.',
    judge: (facts) => judged(facts.iptables, 'iptables', (all) => judgePolicies(all, facts)),
  },
  {
    code: 'forward-chain',
    wrong: 'A chain of nftables drops packets between containers of different hosts.',
    fix: 'Start the agent with --open-forward, or accept iifname "starling0" and oifname "starling0" in that chain.',
    judge: (facts) =>
      judged(facts.forwarding, 'nftables', (chains) => {
        const findings = chains
          .filter(({ table }) => table !== 'firewalld')
          .flatMap((chain) => judgeChain(chain, facts))
        return findings.length > 0 ? findings : ok('no chain of nftables drops forwarded packets')
      }),
  },
  {
    code: 'firewalld',
    wrong: 'firewalld rejects packets from or to containers.',
    fix: 'Make the pool a source of the zone trusted, and open the ports of the agents and the tunnel.',
    judge: (facts) =>
      judged(facts.forwarding, 'firewalld', (chains) => {
        const own = chains.filter(({ table }) => table === 'firewalld')
        if (own.length === 0) return ok('firewalld does not run')
        const verdicts = own.flatMap((chain) => chain.verdicts)
        const directions = (['from', 'to'] as const).filter((direction) =>
          verdicts.some((each) => each.direction === direction && each.verdict === 'drop'),
        )
        if (directions.length === 0) return ok("firewalld lets containers' packets through")
        return fail(
          `firewalld rejects packets ${directions.join(' and ')} containers`,
          zoneFix(facts),
        )
      }),
  },
  {
    code: 'bridge-filter',
    wrong:
      'Bridged packets pass iptables, which drops them: not even containers of one host reach each other.',
    fix: 'Start the agent with --open-forward, or switch the setting off unless Kubernetes needs it.',
    judge: judgeBridgeFilter,
  },
])

export const firewallChecks: readonly Check[] = [
  ...bridgeChecks,
  {
    code: 'forward-unlimited',
    group: 'firewall',
    wrong:
      'starling has switched forwarding on, and no firewall limits it: the host routes for anybody.',
    fix: 'Start the agent with --open-forward, and set the policy of FORWARD to DROP.',
    // This check never reports ok, because an agent in a container cannot tell who enabled forwarding.
    judge: ({ unlimited }) =>
      unlimited.length > 0 ? warn(unlimitedText(unlimited), unlimitedFix) : [],
  },
]

/** Suggests `commands`, and also `--open-forward` unless the agent is already running with that flag. */
const openFix = ({ setup, agent }: Pick<Facts, 'setup' | 'agent'>, commands: string): string =>
  setup.opens && agent ? commands : `start the agent with --open-forward; or ${commands}`

function judgeChain(chain: ForwardingChain, facts: Facts): Findings {
  const { family, table, name, policy, verdicts } = chain
  const which = `chain ${name} of table ${family} ${table}`
  if (verdicts.some(({ verdict }) => verdict === 'drop'))
    return fail(`${which} drops forwarded packets`, chainFix(chain, facts))
  const uncertain = verdicts.find(({ verdict }) => verdict === 'unknown')
  if (!uncertain || policy !== 'drop') return []
  return unknown(
    `${which} drops what it does not accept, and ${uncertain.by}`,
    'starling explain FROM TO',
  )
}

function chainFix({ family, table, name, hook }: ForwardingChain, facts: Facts): string {
  const { bridge, pools } = facts.setup
  const inserted = (conditions: readonly string[]): string =>
    conditions.map((each) => `nft insert rule ${family} ${table} ${name} ${each} accept`).join('; ')
  if (hook === 'forward')
    return openFix(facts, inserted([`iifname ${bridge}`, `oifname ${bridge}`]))
  // Outside the forward hook, a packet's interfaces are not both known, so match on addresses.
  return inserted(
    pools.flatMap((pool) =>
      ['saddr', 'daddr'].map((word) => `${pool.family === 4 ? 'ip' : 'ip6'} ${word} ${pool.text}`),
    ),
  )
}

/**
 * Returns the firewall-cmd commands that allow container traffic. They normally add the pool to the `trusted` zone. If
 * the LAN overlaps the pool, that would expose the whole host to the LAN, so they open only the bridge.
 */
function zoneFix({ setup, routes, uplink }: Facts): string {
  const isLanInside = routes.routes.some(
    ({ link, isOnLink, prefix }) =>
      link === uplink && isOnLink && setup.pools.some((pool) => overlaps(pool, prefix)),
  )
  const opening = isLanInside
    ? [
        // Docker puts its bridges in the `docker` zone, and rejects a bridge that is already in another zone.
        '--info-zone=docker || firewall-cmd --permanent --new-zone=docker',
        '--zone=docker --set-target=ACCEPT',
        `--zone=docker --change-interface=${setup.bridge}`,
        '--new-policy=starling',
        '--policy=starling --set-target=ACCEPT',
        '--policy=starling --add-ingress-zone=ANY',
        '--policy=starling --add-egress-zone=docker',
      ]
    : [`--zone=trusted ${setup.pools.map(({ text }) => `--add-source=${text}`).join(' ')}`]
  const ports = [`${setup.port}/tcp`, ...(setup.wraps ? [`${setup.tunnelPort}/udp`] : [])]
  if (setup.wireguardPort) ports.push(`${setup.wireguardPort}/udp`)
  return [
    ...[...opening, ports.map((port) => `--add-port=${port}`).join(' ')].map(
      (what) => `firewall-cmd --permanent ${what}`,
    ),
    'firewall-cmd --reload',
  ].join(' && ')
}

function judgePolicies(all: readonly Flavour[], facts: Facts): Findings {
  const { setup } = facts
  const closed = closedFlavours(all, facts)
  if (closed.length > 0) {
    const programs = closed.map(({ program }) => program)
    const accepts = ['-i', '-o'].map(
      (direction) => `iptables -I FORWARD ${direction} ${setup.bridge} -j ACCEPT`,
    )
    return fail(
      `FORWARD drops packets that no rule accepts (${listed(programs)})`,
      openFix(facts, accepts.join('; ')),
    )
  }
  const policies = all.map(({ program, saved }) => `${program} ${policyOf(saved)}`)
  return ok(`FORWARD lets containers' packets through (${policies.join(', ') || 'no iptables'})`)
}

/** Returns the iptables variants whose FORWARD chain drops container traffic, even if it makes some exceptions. */
const closedFlavours = (all: readonly Flavour[], { setup, uplink }: Facts): readonly Flavour[] =>
  all.filter(({ family, saved }) => {
    const chains = parseSaved(saved).filter(({ isOpenable }) => isOpenable)
    const packets = setup.pools
      .filter((pool) => pool.family === family)
      .flatMap((pool) => packetsIn(pool, { ...setup, uplink }))
    return packets.some((packet) =>
      chains.some((chain) => usualEndOf(chain, packet).type === 'drop'),
    )
  })

const policyOf = (saved: string): string =>
  savedTable(saved, 'filter').chains.get('FORWARD') ?? 'ACCEPT'

function judgeBridgeFilter(facts: Facts): Findings {
  const { sysctls, iptables } = facts
  const on = ([4, 6] as const).filter(
    (family) =>
      sysctls.get(`bridge/bridge-nf-call-${family === 4 ? 'iptables' : 'ip6tables'}`) === '1',
  )
  if (on.length === 0) return ok('frames on bridges do not pass iptables')
  if (!iptables.isKnown) {
    return unknown(
      `frames on bridges pass iptables, whose rules are not known: ${iptables.why}`,
      iptables.fix,
    )
  }
  const closed = closedFlavours(iptables.value, facts).filter(({ family }) => on.includes(family))
  if (closed.length === 0) return ok('frames on bridges pass iptables, which lets them through')
  return warn(
    'frames on bridges pass iptables, which drops them: containers of one host do not reach each other',
    'start the agent with --open-forward; or, where no Kubernetes needs it, sysctl -w net.bridge.bridge-nf-call-iptables=0',
  )
}
