/** Checks that other programs' firewall rules let containers' packets pass. */

import type { ForwardingChain } from '../../adapters/doctor/forwarding.ts'
import { type Flavour, savedTable } from '../../adapters/firewall/flavours.ts'
import { contains, overlaps, type Prefix, parsePrefix } from '../../core/ip/prefix.ts'
import { counted, listed } from '../../core/text/listed.ts'
import {
  type Check,
  type Facts,
  type Findings,
  fail,
  judged,
  ok,
  type Setup,
  unknown,
  warn,
} from './check.ts'

const all: readonly Check[] = [
  {
    code: 'forward-policy',
    wrong: 'iptables drops forwarded packets, and no rule accepts those to and from the bridge.',
    mend: 'Start the agent with --open-forward.',
    judge: (facts) => judged(facts.iptables, 'iptables', (all) => judgePolicies(all, facts)),
  },
  {
    code: 'forward-chain',
    wrong: 'A chain of nftables drops packets between containers of different hosts.',
    mend: 'Start the agent with --open-forward, or accept iifname "starling0" and oifname "starling0" in that chain.',
    judge: (facts) =>
      judged(facts.forwarding, 'nftables', (chains) => {
        const findings = chains
          .filter(({ table }) => table !== 'firewalld')
          .flatMap((chain) => judgeChain(chain, facts))
        return findings.length > 0 ? findings : ok('no chain of nftables drops forwarded packets')
      }),
  },
  {
    code: 'docker-raw',
    wrong:
      'Docker 28.2 and later drops packets to containers that arrive on another interface than their bridge.',
    mend: 'Create the network with `starling docker network NAME`, which sets gateway_mode_ipv4=nat-unprotected.',
    judge: (facts) =>
      judgeDocker(facts, "to containers' addresses", ({ saved }, { bridge, subnets }) =>
        rulesOf(saved, 'raw')
          .filter(({ chain, rule }) => {
            if (chain !== 'PREROUTING' || !rule.endsWith('-j DROP')) return false
            const to = parsePrefix(/(?:^| )-d (\S+)/.exec(rule)?.[1] ?? '')
            const isOurs = to !== undefined && subnets.some((subnet) => contains(subnet, to))
            return isOurs || rule.includes(`! -i ${bridge} `)
          })
          .map(({ rule }) => rule),
      ),
  },
  {
    code: 'docker-filter',
    wrong: 'Docker 28 and later drops packets to ports that it does not publish.',
    mend: 'Create the network with `starling docker network NAME`, which sets gateway_mode_ipv4=nat-unprotected.',
    judge: (facts) =>
      judgeDocker(facts, 'to ports that it does not publish', ({ saved }, { bridge }) =>
        rulesOf(saved, 'filter')
          .filter(
            ({ chain, rule }) =>
              /^DOCKER/.test(chain) &&
              chain !== 'DOCKER-USER' &&
              rule.endsWith('-j DROP') &&
              rule.includes(`-o ${bridge} `) &&
              rule.includes(`! -i ${bridge} `),
          )
          .map(({ rule }) => rule),
      ),
  },
  {
    code: 'docker-nft',
    wrong: 'Docker with `--firewall-backend=nftables` drops packets to containers.',
    mend: 'Create the network with `starling docker network NAME`, which sets gateway_mode_ipv4=nat-unprotected.',
    judge: ({ nft, setup: { bridge } }) =>
      judged(nft, "Docker's tables of nftables", (chains) => {
        const dropping = chains.filter(
          ({ table, name, rules }) =>
            table === 'docker-bridges' &&
            (name === `filter-forward-in__${bridge}` || name === 'raw-PREROUTING') &&
            rules.some((rule) => rule.includes('"drop"') && isAbout(rule, name, bridge)),
        )
        if (dropping.length === 0) return ok("Docker's nftables rules drop nothing for the bridge")
        const names = listed(dropping.map(({ family, name }) => `${family} ${name}`))
        return fail(`Docker drops packets to containers: ${names}`, anewMend)
      }),
  },
  {
    code: 'firewalld',
    wrong: 'firewalld rejects packets from or to containers.',
    mend: 'Make the pool a source of the zone trusted, and open the ports of the agents and the tunnel.',
    judge: (facts) =>
      judged(facts.forwarding, 'firewalld', (chains) => {
        const own = chains.filter(({ table }) => table === 'firewalld')
        if (own.length === 0) return ok('firewalld does not run')
        const verdicts = own.flatMap((chain) => chain.verdicts)
        const ways = (['from', 'to'] as const).filter((way) =>
          verdicts.some((each) => each.way === way && each.verdict === 'drop'),
        )
        if (ways.length === 0) return ok("firewalld lets containers' packets through")
        return fail(`firewalld rejects packets ${ways.join(' and ')} containers`, zoneMend(facts))
      }),
  },
  {
    code: 'bridge-filter',
    wrong:
      'Bridged packets pass iptables, which drops them: not even containers of one host reach each other.',
    mend: 'Start the agent with --open-forward, or switch the setting off unless Kubernetes needs it.',
    judge: judgeBridgeFilter,
  },
]

/** Without a managed bridge, it is unknown whose packets must pass. */
export const firewallChecks: readonly Check[] = all.map((check) => ({
  ...check,
  judge: (facts) => (facts.setup.bridge === '' ? [] : check.judge(facts)),
}))

/** A running agent with the setting has already done what it can. */
const openMend = ({ setup, agent }: Pick<Facts, 'setup' | 'agent'>, commands: string): string =>
  setup.opens && agent ? commands : `start the agent with --open-forward; or ${commands}`

function judgeChain(chain: ForwardingChain, facts: Facts): Findings {
  const { family, table, name, policy, verdicts } = chain
  const which = `chain ${name} of table ${family} ${table}`
  if (verdicts.some(({ verdict }) => verdict === 'drop'))
    return fail(`${which} drops forwarded packets`, chainMend(chain, facts))
  const doubt = verdicts.find(({ verdict }) => verdict === 'unknown')
  if (!doubt || policy !== 'drop') return []
  return unknown(
    `${which} drops what it does not accept, and ${doubt.by}`,
    'starling explain FROM TO',
  )
}

function chainMend({ family, table, name, hook }: ForwardingChain, facts: Facts): string {
  const { bridge, pools } = facts.setup
  const inserted = (conditions: readonly string[]): string =>
    conditions.map((each) => `nft insert rule ${family} ${table} ${name} ${each} accept`).join('; ')
  if (hook === 'forward')
    return openMend(facts, inserted([`iifname ${bridge}`, `oifname ${bridge}`]))
  // The packets' interfaces are not known in these chains.
  return inserted(
    pools.flatMap((pool) =>
      ['saddr', 'daddr'].map((word) => `${pool.family === 4 ? 'ip' : 'ip6'} ${word} ${pool.text}`),
    ),
  )
}

const anewMend =
  'create the network again: docker network rm NAME; starling docker network NAME (it sets gateway_mode_ipv4=nat-unprotected)'

/**
 * With the pool as a source in `trusted`, a LAN inside the pool could reach everything on this host. Only the bridge is
 * opened then.
 */
function zoneMend({ setup, routes, uplink }: Facts): string {
  const isLanInside = routes.routes.some(
    ({ link, isOnLink, prefix }) =>
      link === uplink && isOnLink && setup.pools.some((pool) => overlaps(pool, prefix)),
  )
  const opening = isLanInside
    ? [
        // Docker puts its bridges into this zone, and refuses one that is in another.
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
  const closed = closedFlavours(all, setup)
  if (closed.length > 0) {
    const programs = closed.map(({ program }) => program)
    const accepts = ['-i', '-o'].map(
      (way) => `iptables -I FORWARD ${way} ${setup.bridge} -j ACCEPT`,
    )
    return fail(
      `FORWARD drops packets that no rule accepts (${listed(programs)})`,
      openMend(facts, accepts.join('; ')),
    )
  }
  const policies = all.map(({ program, saved }) => `${program} ${policyOf(saved)}`)
  return ok(`FORWARD lets containers' packets through (${policies.join(', ') || 'no iptables'})`)
}

/** Returns variants whose policy or last rule drops packets, unless other rules accept those from and to the bridge. */
const closedFlavours = (all: readonly Flavour[], { bridge, pools }: Setup): readonly Flavour[] =>
  all.filter(({ family, saved }) => {
    if (!pools.some((pool) => pool.family === family)) return false
    const asked = reachedFrom('FORWARD', rulesOf(saved, 'filter'))
    const isClosed =
      policyOf(saved) !== 'ACCEPT' ||
      asked.some(({ chain, rule }) => chain === 'FORWARD' && /^-j (DROP|REJECT)/.test(rule))
    const takes = (rule: string): boolean => asked.some((each) => each.rule === rule)
    return isClosed && !(takes(`-i ${bridge} -j ACCEPT`) && takes(`-o ${bridge} -j ACCEPT`))
  })

interface Rule {
  readonly chain: string
  readonly rule: string
}

const policyOf = (saved: string): string =>
  savedTable(saved, 'filter').chains.get('FORWARD') ?? 'ACCEPT'

const rulesOf = (saved: string, table: string): Rule[] =>
  [...savedTable(saved, table).rules].flatMap(([chain, rules]) =>
    rules.map((rule) => ({ chain, rule: rule.trim() })),
  )

function reachedFrom(first: string, rules: readonly Rule[]): Rule[] {
  const chains = new Set([first])
  for (const chain of chains) {
    for (const each of rules) {
      const target = each.chain === chain && /-j (\S+)/.exec(each.rule)?.[1]
      if (target) chains.add(target)
    }
  }
  return rules.filter(({ chain }) => chains.has(chain))
}

/** A chain named after its bridge concerns all of its packets. */
const isAbout = (rule: string, chain: string, bridge: string): boolean =>
  chain.endsWith(`__${bridge}`) || rule.includes(`"${bridge}"`)

interface Ours {
  readonly bridge: string
  readonly subnets: readonly Prefix[]
}

function judgeDocker(
  { iptables, setup, agent }: Facts,
  what: string,
  find: (flavour: Flavour, ours: Ours) => readonly string[],
): Findings {
  const subnets = (agent?.status.claims ?? []).flatMap(({ prefix }) => parsePrefix(prefix) ?? [])
  return judged(iptables, "Docker's rules", (all) => {
    const found = all.flatMap((flavour) => find(flavour, { bridge: setup.bridge, subnets }))
    if (found.length === 0) return ok(`Docker drops no packets ${what}`)
    const rules = counted(found.length, 'rule')
    return fail(`Docker drops packets ${what} (${rules}: ${found[0]})`, anewMend)
  })
}

function judgeBridgeFilter({ sysctls, setup, iptables }: Facts): Findings {
  const on = ([4, 6] as const).filter(
    (family) =>
      sysctls.get(`bridge/bridge-nf-call-${family === 4 ? 'iptables' : 'ip6tables'}`) === '1',
  )
  if (on.length === 0) return ok('frames on bridges do not pass iptables')
  if (!iptables.isKnown) {
    return unknown(
      `frames on bridges pass iptables, whose rules are not known: ${iptables.why}`,
      iptables.mend,
    )
  }
  const closed = closedFlavours(iptables.value, setup).filter(({ family }) => on.includes(family))
  if (closed.length === 0) return ok('frames on bridges pass iptables, which lets them through')
  return warn(
    'frames on bridges pass iptables, which drops them: containers of one host do not reach each other',
    'start the agent with --open-forward; or, where no Kubernetes needs it, sysctl -w net.bridge.bridge-nf-call-iptables=0',
  )
}
