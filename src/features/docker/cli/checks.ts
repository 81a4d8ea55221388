/** Checks that routed packets can reach Docker's containers. */

import { parseIptablesTable } from '../../../adapters/firewall/iptables-variants.ts'
import {
  type DoctorCheck,
  type DoctorFacts,
  evaluateFactIfKnown,
  failureFinding,
  type OneOrMoreFindings,
  okFinding,
  warningFinding,
} from '../../../cli/doctor/check.ts'
import { defineFirewallChecks } from '../../../cli/doctor/firewall-checks.ts'
import { contains, type Prefix, parsePrefix } from '../../../core/ip/prefix.ts'
import { formatCountedNoun, formatShortList } from '../../../core/text/listed.ts'
import {
  findRootlessDockerSocket,
  readDockerdInstanceId,
  rootlessDockerMessage,
} from '../dockerd.ts'

export interface DockerCheckFacts extends DoctorFacts {
  /** The socket of a rootless dockerd. Undefined if there is none, or if a regular dockerd is running. */
  readonly rootlessDocker: string | undefined
}

export const gatherExtraFacts = async (): Promise<Omit<DockerCheckFacts, keyof DoctorFacts>> => ({
  rootlessDocker:
    (await readDockerdInstanceId()) === '' ? await findRootlessDockerSocket() : undefined,
})

const firewallChecks = defineFirewallChecks([
  {
    code: 'docker-raw',
    failureDescription:
      'Docker 28.2 and later drops packets to containers that arrive on another interface than their bridge.',
    fix: 'Create the network with `starling docker network NAME`, which sets gateway_mode_ipv4=nat-unprotected.',
    evaluate: (facts) =>
      checkDropRules(facts, "to containers' addresses", 'raw', ({ chain, rule }) => {
        const to = parsePrefix(/(?:^| )-d (\S+)/.exec(rule)?.[1] ?? '')
        const isOurs = to !== undefined && subnetsOf(facts).some((subnet) => contains(subnet, to))
        return chain === 'PREROUTING' && (isOurs || rule.includes(`! -i ${facts.setup.bridge} `))
      }),
  },
  {
    code: 'docker-filter',
    failureDescription: 'Docker 28 and later drops packets to ports that it does not publish.',
    fix: 'Create the network with `starling docker network NAME`, which sets gateway_mode_ipv4=nat-unprotected.',
    evaluate: (facts) =>
      checkDropRules(facts, 'to ports that it does not publish', 'filter', ({ chain, rule }) => {
        const { bridge } = facts.setup
        const isInbound = rule.includes(`-o ${bridge} `) && rule.includes(`! -i ${bridge} `)
        return /^DOCKER/.test(chain) && chain !== 'DOCKER-USER' && isInbound
      }),
  },
  {
    code: 'docker-nft',
    failureDescription: 'Docker with `--firewall-backend=nftables` drops packets to containers.',
    fix: 'Create the network with `starling docker network NAME`, which sets gateway_mode_ipv4=nat-unprotected.',
    evaluate: checkNftChains,
  },
])

export const checks: readonly DoctorCheck<DockerCheckFacts>[] = [
  ...firewallChecks,
  {
    code: 'docker-rootless',
    group: 'containers',
    failureDescription:
      "The only Docker that runs is rootless, so its containers are outside the host's network.",
    fix: 'Use a Docker that runs as root.',
    evaluate: ({ rootlessDocker }) =>
      rootlessDocker
        ? warningFinding(
            `${rootlessDockerMessage.cause} (${rootlessDocker})`,
            rootlessDockerMessage.fix,
          )
        : [],
  },
]

/**
 * Looks for drop rules in Docker's nftables chains. The chains are found by name, because Docker jumps to them through
 * verdict maps, which starling's firewall rule evaluator cannot follow.
 */
function checkNftChains({ forwarding, setup: { bridge } }: DoctorFacts): OneOrMoreFindings {
  return evaluateFactIfKnown(forwarding, "Docker's tables of nftables", (bases) => {
    const dropping = bases
      .filter(({ table }) => table === 'docker-bridges')
      .flatMap(({ family, tableChains }) => {
        const drops = (chain: string, part = '') =>
          tableChains
            .get(chain)
            ?.rules.some(({ action, text }) => action.type === 'drop' && text.includes(part))
            ? `${family} ${chain}`
            : []
        return [
          drops('raw-PREROUTING', ` ${bridge} `),
          drops(`filter-forward-in__${bridge}`),
        ].flat()
      })
    if (dropping.length === 0)
      return okFinding("Docker's nftables rules drop nothing for the bridge")
    return failureFinding(
      `Docker drops packets to containers: ${formatShortList([...new Set(dropping)])}`,
      recreateNetworkAdvice,
    )
  })
}

const recreateNetworkAdvice =
  'create the network again: docker network rm NAME; starling docker network NAME (it sets gateway_mode_ipv4=nat-unprotected)'

const subnetsOf = ({ agent }: DoctorFacts): Prefix[] =>
  (agent?.status.claims ?? []).flatMap(({ prefix }) => parsePrefix(prefix) ?? [])

/** Fails the check if the iptables table `table` has a DROP rule for which `isRelevant` returns true. */
function checkDropRules(
  { iptables }: DoctorFacts,
  what: string,
  table: string,
  isRelevant: (found: Record<'chain' | 'rule', string>) => boolean,
): OneOrMoreFindings {
  return evaluateFactIfKnown(iptables, "Docker's rules", (all) => {
    const found = all
      .flatMap(({ saveOutput }) => [...parseIptablesTable(saveOutput, table).rules])
      .flatMap(([chain, rules]) => rules.map((rule) => ({ chain, rule: rule.trim() })))
      .filter((each) => each.rule.endsWith('-j DROP') && isRelevant(each))
    if (found.length === 0) return okFinding(`Docker drops no packets ${what}`)
    const rules = formatCountedNoun(found.length, 'rule')
    return failureFinding(
      `Docker drops packets ${what} (${rules}: ${found[0]?.rule})`,
      recreateNetworkAdvice,
    )
  })
}
