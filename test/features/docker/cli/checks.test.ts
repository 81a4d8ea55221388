/** Tests what the doctor concludes from Docker's firewall rules. */

import { parseNftTable } from '../../../../src/adapters/firewall/nft-chains.ts'
import type { DoctorFacts } from '../../../../src/cli/doctor/check.ts'
import { checks, type DockerCheckFacts } from '../../../../src/features/docker/cli/checks.ts'
import {
  type DoctorCase,
  factsWithIptablesRules,
  factsWithIptablesTable,
  registerTestsForDoctorChecks,
  unreadableFact,
} from '../../../cli/doctor/cases.ts'
import { analysed, doctorFactsOfHealthyHost } from '../../../cli/doctor/facts.ts'

/** Docker's table with one rule that drops, as `nft --json` lists it. */
function dropping(chain: string, ...conditions: readonly object[]): Partial<DoctorFacts> {
  const place = { family: 'ip', table: 'docker-bridges' }
  const nftables = [
    { chain: { ...place, name: 'filter-FORWARD', hook: 'forward' } },
    { chain: { ...place, name: 'raw-PREROUTING', hook: 'prerouting' } },
    { chain: { ...place, name: 'filter-forward-in__starling0' } },
    { rule: { ...place, chain, expr: [...conditions, { counter: null }, { drop: null }] } },
  ]
  const { baseChains } = parseNftTable(JSON.stringify({ nftables }), new Set())
  return { firewall: analysed(baseChains) }
}

const notFrom = (right: string) => ({
  match: { op: '!=', left: { meta: { key: 'iifname' } }, right },
})

const rawRules = (...rules: readonly string[]) =>
  factsWithIptablesTable('raw', [
    ':PREROUTING ACCEPT [0:0]',
    ...rules.map((rule) => `-A PREROUTING ${rule}`),
  ])
const protecting = (bridge: string, ...earlier: readonly string[]) =>
  factsWithIptablesRules(
    ...[':FORWARD ACCEPT [0:0]', ':DOCKER - [0:0]', ...earlier, '-A FORWARD -j DOCKER'],
    `-A DOCKER ! -i ${bridge} -o ${bridge} -j DROP`,
  )
const directAccess = '-d 172.16.0.9/32 ! -i starling0 -j DROP'

const cases: readonly DoctorCase<DockerCheckFacts>[] = [
  [
    'docker-rootless',
    'warn',
    /cannot be connected.*1000/,
    { rootlessDocker: '/run/user/1000/docker.sock' },
  ],
  ['docker-raw', 'fail', /172\.16\.0\.9\/32/, rawRules(directAccess)],
  ['docker-raw', 'ok', /no packets/, rawRules('-d 172.16.0.0/22 -j ACCEPT', directAccess)],
  ['docker-raw', 'ok', /no packets/, rawRules('-d 172.17.0.2/32 ! -i docker0 -j DROP')],
  ['docker-raw', 'unknown', /not to be seen/, { firewall: unreadableFact }],
  ['docker-filter', 'fail', /-o starling0 -j DROP/, protecting('starling0')],
  [
    'docker-filter',
    'ok',
    /no packets/,
    protecting('starling0', '-A FORWARD -o starling0 -j ACCEPT'),
  ],
  ['docker-filter', 'ok', /no packets/, protecting('docker0')],
  [
    'docker-nft',
    'fail',
    /docker-bridges filter-forward-in__starling0/,
    dropping('filter-forward-in__starling0'),
  ],
  ['docker-nft', 'fail', /raw-PREROUTING/, dropping('raw-PREROUTING', notFrom('starling0'))],
  ['docker-nft', 'ok', /no packets/, dropping('raw-PREROUTING', notFrom('docker0'))],
]

registerTestsForDoctorChecks(
  checks,
  () => ({ ...doctorFactsOfHealthyHost(), rootlessDocker: undefined }),
  cases,
)
