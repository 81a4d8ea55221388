/** Tests what the doctor concludes from Docker's firewall rules. */

import { known } from '../../../../src/adapters/doctor/fact.ts'
import { tableIn } from '../../../../src/adapters/firewall/nft-chains.ts'
import type { Facts } from '../../../../src/cli/doctor/check.ts'
import { checks, type DockerFacts } from '../../../../src/features/docker/cli/checks.ts'
import { type Case, filter, testChecks, unseen } from '../../../cli/doctor/cases.ts'
import { soundFacts } from '../../../cli/doctor/facts.ts'

/** Docker's table with one rule that drops, as `nft --json` lists it. */
function dropping(chain: string, ...conditions: readonly object[]): Partial<Facts> {
  const place = { family: 'ip', table: 'docker-bridges' }
  const nftables = [
    { chain: { ...place, name: 'filter-FORWARD', hook: 'forward' } },
    { chain: { ...place, name: chain } },
    { rule: { ...place, chain, expr: [...conditions, { counter: null }, { drop: null }] } },
  ]
  const { bases } = tableIn(JSON.stringify({ nftables }), new Set())
  return { forwarding: known(bases.map((each) => ({ ...each, ...each.base, verdicts: [] }))) }
}

const notFrom = (right: string) => ({
  match: { op: '!=', left: { meta: { key: 'iifname' } }, right },
})

const cases: readonly Case<DockerFacts>[] = [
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
      iptables: known([
        {
          family: 4,
          program: 'iptables',
          saved: '*raw\n-A PREROUTING -d 172.16.0.9/32 ! -i br-1 -j DROP\nCOMMIT',
        },
      ]),
    },
  ],
  [
    'docker-raw',
    'ok',
    /no packets/,
    {
      iptables: known([
        {
          family: 4,
          program: 'iptables',
          saved: '*raw\n-A PREROUTING -d 192.168.9.9/32 ! -i docker0 -j DROP\nCOMMIT',
        },
      ]),
    },
  ],
  ['docker-raw', 'unknown', /not to be seen/, { iptables: unseen }],
  [
    'docker-filter',
    'fail',
    /-o starling0 -j DROP/,
    filter('-A DOCKER ! -i starling0 -o starling0 -j DROP'),
  ],
  ['docker-filter', 'ok', /no packets/, filter('-A DOCKER ! -i docker0 -o docker0 -j DROP')],
  [
    'docker-nft',
    'fail',
    /ip filter-forward-in__starling0/,
    dropping('filter-forward-in__starling0'),
  ],
  ['docker-nft', 'fail', /raw-PREROUTING/, dropping('raw-PREROUTING', notFrom('starling0'))],
  ['docker-nft', 'ok', /drop nothing/, dropping('raw-PREROUTING', notFrom('docker0'))],
]

testChecks(checks, () => ({ ...soundFacts(), rootlessDocker: undefined }), cases)
