/** Writes the forwarding rules of a Docker that has its default network and starling's. It leaves the policy alone. */

import type { Family } from '../../../src/core/ip/address.ts'
import { families, nftKeywordByFamily } from '../../../src/core/kernel/tables/table.ts'
import { iptablesLines, logdropLines } from './languages.ts'
import { addressOf, type Machine, machines, sh } from './network.ts'
import type { Ruleset } from './rulesets.ts'

const bridges = ['docker0', 'starling0']
const established = '-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT'

export const iptablesOf = ({ firewall }: Ruleset, family: Family): string =>
  `ip${family === 4 ? '' : 6}tables-${firewall === 'iptables-legacy' ? 'legacy' : 'nft'}`

/**
 * Adds Docker's rules, if the ruleset has Docker, and the operator's rules in DOCKER-USER. Like a restart of dockerd,
 * it replaces those of Docker's rules that are there, and keeps an existing DOCKER-USER.
 */
export function addDockerRules(ruleset: Ruleset): void {
  const { docker, dockerUser = [] } = ruleset
  if (docker === 'nftables') sh('nft -f -', families.map(tableOfDocker29).join(''))
  if (docker === 'nftables' || (!docker && dockerUser.length === 0)) return
  for (const family of families) {
    const isOld = docker === '28, old network'
    const hasRaw = isOld || docker === '28'
    const saved = sh(`${iptablesOf(ruleset, family)}-save`)
    const replacing = (line: string): string[] => {
      const [, rule] = /^-[AI] ((?:FORWARD|PREROUTING) .*)/.exec(line) ?? []
      return rule && saved.includes(`-A ${rule}\n`) ? [`-D ${rule}`, line] : [line]
    }
    const user = [
      ...(saved.includes(':LOGDROP ') ? [] : logdropLines),
      ':DOCKER-USER -',
      ...iptablesLines('DOCKER-USER', dockerUser, family),
      ...(docker === '20.10' ? ['-A DOCKER-USER -j RETURN'] : []),
    ]
    const dropTo = (machine: Machine) =>
      `-A PREROUTING -d ${addressOf(machine, family).text}/${family === 4 ? 32 : 128} ! -i ${machines[machine][1]} -j DROP`
    const lines = [
      '*filter',
      ...(docker === '20.10' ? rulesOfDocker20 : []),
      ...(hasRaw ? rulesOfDocker28(isOld ? 'DROP' : 'ACCEPT') : []),
      ...(saved.includes(':DOCKER-USER ') ? [] : user),
      '-I FORWARD -j DOCKER-USER',
      'COMMIT\n*raw',
      ...(hasRaw ? [dropTo('bystander')] : []),
      ...(isOld ? [dropTo('container')] : []),
      'COMMIT\n',
    ]
    sh(`${iptablesOf(ruleset, family)}-restore --noflush`, lines.flatMap(replacing).join('\n'))
  }
}

const isolation = [
  ...['', '-ISOLATION-STAGE-1', '-ISOLATION-STAGE-2'].map((name) => `:DOCKER${name} -`),
  ...bridges.flatMap((link) => [
    `-A DOCKER-ISOLATION-STAGE-1 -i ${link} ! -o ${link} -j DOCKER-ISOLATION-STAGE-2`,
    `-A DOCKER-ISOLATION-STAGE-2 -o ${link} -j DROP`,
  ]),
  // The container's published ports. The real rules name each port, which also admits direct calls to it.
  '-A DOCKER ! -i starling0 -o starling0 -m conntrack --ctstate DNAT -j ACCEPT',
]

const rulesOfDocker20 = [
  ...isolation,
  ...bridges.flatMap((link) => [
    `-I FORWARD -i ${link} -o ${link} -j ACCEPT`,
    `-I FORWARD -i ${link} ! -o ${link} -j ACCEPT`,
    `-I FORWARD -o ${link} -j DOCKER`,
    `-I FORWARD -o ${link} ${established}`,
  ]),
  '-I FORWARD -j DOCKER-ISOLATION-STAGE-1',
]

const rulesOfDocker28 = (forStrangers: 'ACCEPT' | 'DROP'): string[] => [
  ...isolation,
  ...['FORWARD', 'CT', 'BRIDGE'].map((name) => `:DOCKER-${name} -`),
  ...['CT', 'ISOLATION-STAGE-1', 'BRIDGE'].map((name) => `-A DOCKER-FORWARD -j DOCKER-${name}`),
  ...bridges.flatMap((link) => [
    `-A DOCKER-CT -o ${link} ${established}`,
    `-A DOCKER-BRIDGE -o ${link} -j DOCKER`,
    `-A DOCKER-FORWARD -i ${link} -j ACCEPT`,
    `-A DOCKER ! -i ${link} -o ${link} -j ${link === 'docker0' ? 'DROP' : forStrangers}`,
  ]),
  '-I FORWARD -j DOCKER-FORWARD',
]

const tableOfDocker29 = (
  family: Family,
): string => `table ${nftKeywordByFamily[family]} docker-bridges
delete table ${nftKeywordByFamily[family]} docker-bridges
table ${nftKeywordByFamily[family]} docker-bridges {
  chain filter-forward-in__docker0 { ct state established,related accept; iifname docker0 accept; drop; }
  chain filter-forward-in__starling0 { accept; }
  ${bridges.map((link) => `chain filter-forward-out__${link} { accept; }`).join('\n')}
  chain filter-FORWARD {
    type filter hook forward priority filter
    ${bridges.map((link) => `oifname ${link} jump filter-forward-in__${link}`).join('\n')}
  }
}
`
