/** Recognizes Docker's chains and bridges in the host's firewall rules. */

import type { FirewallRule } from '../evaluate-chains.ts'
import type { IptablesTable } from '../iptables-variants.ts'

/** The table in which Docker keeps its rules if it runs with `--firewall-backend=nftables`. */
export const dockerNftTableName = 'docker-bridges'

export interface DockerBridge {
  readonly name: string
  /** True for a network that was created with `--internal`. */
  readonly isInternal: boolean
}

export const hasDockerChains = (filter: IptablesTable): boolean => filter.chains.has('DOCKER')

/** True for the names that Docker gives to bridges. Such a bridge is Docker's even before it has rules. */
export const isNamedByDocker = (link: string): boolean =>
  /^(docker0|docker_gwbridge|br-[0-9a-f]{12})$/.test(link)

/** Finds the bridges of Docker's networks in the `filter` table of iptables. */
export function dockerBridgesInIptables({ rules }: IptablesTable): DockerBridge[] {
  const bridgesIn = (chains: readonly string[], pattern: RegExp) =>
    chains
      .flatMap((chain) => rules.get(chain) ?? [])
      .flatMap((rule) => pattern.exec(rule)?.[1] ?? [])
  const external = [
    ...bridgesIn(['FORWARD', 'DOCKER-BRIDGE'], /^-o (\S+) -j DOCKER$/),
    // Docker 28.0.0 has those jumps in an ipset.
    ...bridgesIn(['DOCKER'], /^! -i \S+ -o (\S+) -j (?:DROP|ACCEPT)$/),
  ]
  const internal = bridgesIn(
    ['DOCKER-ISOLATION-STAGE-1', 'DOCKER-INTERNAL'],
    /(?<!! )-o (\S+) -j DROP$/,
  )
  return [...new Set([...external, ...internal])].map((name) => ({
    name,
    isInternal: internal.includes(name),
  }))
}

/** An operator's own chain may have a name such as DOCKER-BLOCK, so only Docker's real names count. */
export const isJumpToDocker = (rule: string): boolean =>
  /-[jg] DOCKER(-(USER|FORWARD|BRIDGE|CT|INTERNAL|INGRESS|ISOLATION(-STAGE-\d)?))?$/.test(rule)

/** Returns a test for the rules that Docker has put into FORWARD. Before Docker 28, each network has some there. */
export function isDockersForwardRule(filter: IptablesTable): (rule: string) => boolean {
  const established = '-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT'
  const ofNetworks = new Set(
    dockerBridgesInIptables(filter).flatMap(({ name }) => [
      `-o ${name} ${established}`,
      `-i ${name} -j ACCEPT`,
      `-i ${name} ! -o ${name} -j ACCEPT`,
      `-i ${name} -o ${name} -j ACCEPT`,
      `-i ${name} -o ${name} -j DROP`,
    ]),
  )
  return (rule) =>
    ofNetworks.has(rule) || isJumpToDocker(rule) || rule.includes('--match-set docker-ext-bridges')
}

/** Finds the bridges of Docker's networks among the chains of its nftables table. */
export const dockerBridgesInNftables = (
  chains: ReadonlyMap<string, readonly FirewallRule[]>,
): DockerBridge[] =>
  [...chains].flatMap(([chain, rules]) => {
    const name = /^filter-forward-out__(.+)/.exec(chain)?.[1]
    return name ? { name, isInternal: rules.some(({ action }) => action.type === 'drop') } : []
  })
