/** Problem codes for a node that has not converged for two minutes. */

import { formatShortList } from '../text/format-list.ts'
import { defineProblem, exampleNodeName, warningMessage } from './code.ts'

const adviceByLack = {
  subnet: ['it has no confirmed subnet', 'starling claims shows who holds the subnets'],
  kernel: [
    'the kernel lacks some of its routes or rules',
    'starling routes shows which; run starling resync',
  ],
  records: [
    'its records keep changing',
    'starling watch shows which node keeps changing; run starling status there',
  ],
  paths: [
    'it has not finished testing its paths',
    'starling peers shows the untested ones; run starling status on those hosts',
  ],
} as const

export const convergenceEventDefinitions = {
  'records-differ': defineProblem<{ nodes: readonly string[] }>({
    meaning:
      'This host and a peer cannot agree, because one of them refuses a record that the other has.',
    examples: [{ nodes: [exampleNodeName] }],
    describe: ({ nodes }) =>
      warningMessage(
        `for minutes, this host has had other records than ${formatShortList(nodes)}`,
        `compare starling peers here and on ${nodes[0]}. If only one lists a node that must stay out, run starling key rotate --without NODE there; if that node belongs to the cluster, run starling status on it`,
      ),
    check: '`starling peers` on both hosts',
  }),
  'not-converged': defineProblem<{ lacks: keyof typeof adviceByLack }>({
    meaning: 'This host has not converged for two minutes, and no other problem names the cause.',
    examples: [{ lacks: 'kernel' }, { lacks: 'subnet' }, { lacks: 'records' }, { lacks: 'paths' }],
    describe: ({ lacks }) => {
      const [cause, fix] = adviceByLack[lacks]
      return warningMessage(`this host has not converged for minutes: ${cause}`, fix)
    },
    check: '`starling doctor`',
    fix: 'If that does not help, restart the agent. Its routes stay.',
  }),
}
