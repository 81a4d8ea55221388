/** Tests what the doctor concludes from Docker's firewall rules. */

import { knownFact } from '../../../../src/adapters/doctor/fact.ts'
import { parseNftTable } from '../../../../src/adapters/firewall/nft-chains.ts'
import type { DoctorFacts } from '../../../../src/cli/doctor/check.ts'
import { checks, type DockerCheckFacts } from '../../../../src/features/docker/cli/checks.ts'
import {
  type DoctorCase,
  factsWithIptablesRules,
  registerTestsForDoctorChecks,
  unreadableFact,
} from '../../../cli/doctor/cases.ts'
import { doctorFactsOfHealthyHost } from '../../../cli/doctor/facts.ts'

/** Docker's table with one rule that drops, as `nft --json` lists it. */
function dropping(chain: string, ...conditions: readonly object[]): Partial<DoctorFacts> {
  const place = { family: 'ip', table: 'docker-bridges' }
  const nftables = [
    { chain: { ...place, name: 'filter-FORWARD', hook: 'forward' } },
    { chain: { ...place, name: chain } },
    { rule: { ...place, chain, expr: [...conditions, { counter: null }, { drop: null }] } },
  ]
  const { baseChains } = parseNftTable(JSON.stringify({ nftables }), new Set())
  return {
    forwarding: knownFact(baseChains.map((each) => ({ ...each, ...each.base, verdicts: [] }))),
  }
}

const notFrom = (right: string) => ({
  match: { op: '!=', left: { meta: { key: 'iifname' } }, right },
})

const cases: readonly DoctorCase<DockerCheckFacts>[] = [
  [
    'docker-rootless',
    'warn',
    /cannot be connected.*1000/,
    { rootlessDocker: '/run/user/1000/docker.sock' },
  ],
  [
    'docker-raw',
    'fail',
    /172\.16\.0\.9\/32/,
    {
      iptables: knownFact([
        {
          family: 4,
          program: 'iptables',
          saveOutput: '*raw\n-A PREROUTING -d 172.16.0.9/32 ! -i br-1 -j DROP\nCOMMIT',
        },
      ]),
    },
  ],
  [
    'docker-raw',
    'ok',
    /no packets/,
    {
      iptables: knownFact([
        {
          family: 4,
          program: 'iptables',
          saveOutput: '*raw\n-A PREROUTING -d 192.168.9.9/32 ! -i docker0 -j DROP\nCOMMIT',
        },
      ]),
    },
  ],
  ['docker-raw', 'unknown', /not to be seen/, { iptables: unreadableFact }],
  [
    'docker-filter',
    'fail',
    /-o starling0 -j DROP/,
    factsWithIptablesRules('-A DOCKER ! -i starling0 -o starling0 -j DROP'),
  ],
  [
    'docker-filter',
    'ok',
    /no packets/,
    factsWithIptablesRules('-A DOCKER ! -i docker0 -o docker0 -j DROP'),
  ],
  [
    'docker-nft',
    'fail',
    /ip filter-forward-in__starling0/,
    dropping('filter-forward-in__starling0'),
  ],
  ['docker-nft', 'fail', /raw-PREROUTING/, dropping('raw-PREROUTING', notFrom('starling0'))],
  ['docker-nft', 'ok', /drop nothing/, dropping('raw-PREROUTING', notFrom('docker0'))],
]

registerTestsForDoctorChecks(
  checks,
  () => ({ ...doctorFactsOfHealthyHost(), rootlessDocker: undefined }),
  cases,
)
