/** Event and problem codes about rotating the cluster key. */

import type { NodeId } from '../records/record.ts'
import { formatShortList } from '../text/format-list.ts'
import {
  defineLogEvent,
  defineProblem,
  exampleNodeId,
  exampleNodeName,
  infoMessage,
  type ReportedProblemFields,
  secondExampleNodeName,
  warningMessage,
} from './code.ts'

const rotateOutputPhrase = 'the line that starling key rotate printed'
const currentLinePhrase = 'the line that starling key show prints on another host'

export const keyRotationEventDefinitions = {
  /**
   * The nodes that have not switched to the new key. `nodes` lists current members, and `absent` lists nodes that were
   * evicted after a long outage.
   */
  'key-rotating': defineProblem<{
    nodes: readonly string[]
    absent: readonly { id: string; name: string }[]
  }>({
    meaning:
      'This host has a [new cluster key](../guides/key.md), and accepts the old key from the hosts that have not switched.',
    examples: [
      { nodes: [exampleNodeName, secondExampleNodeName], absent: [] },
      { nodes: [], absent: [{ id: exampleNodeId, name: exampleNodeName }] },
    ],
    describe: ({ nodes, absent }) =>
      warningMessage(
        `the old cluster key is still in use on ${formatShortList([...nodes, ...absent.map(({ name }) => name)])}`,
        nodes.length > 0
          ? `there, run ${rotateOutputPhrase} (starling key show prints it again)`
          : `when ${absent[0]?.name} returns, run ${rotateOutputPhrase} there; if it is gone for good: starling evict ${absent[0]?.id}`,
      ),
    check: '`starling status --cluster`',
    fix: 'Upgrade a host that lacks the command. If you do not know one of the hosts, lock it out with `starling key rotate --without NODE`.',
  }),
  'key-outdated': defineProblem<{ nodes: readonly string[] }>({
    meaning:
      'Other hosts have a newer cluster key. Until this host switches too, it still admits the hosts that they have locked out.',
    examples: [{ nodes: [exampleNodeName] }],
    describe: ({ nodes }) =>
      warningMessage(
        `this host lacks the new cluster key of ${formatShortList(nodes)}`,
        `here, run ${rotateOutputPhrase} (starling key show prints it again on ${nodes[0]})`,
      ),
    check: '`starling status` on one of those hosts',
  }),
  'key-restored': defineProblem({
    meaning:
      'The settings have an older cluster key than this host has used before, as after a [restore](../guides/backup.md). Hosts that were locked out have that key too.',
    examples: [{}],
    describe: () =>
      warningMessage(
        'this host is back on an old cluster key, so it admits only the nodes that it knows',
        `here, run ${currentLinePhrase}`,
      ),
    check: '`starling key show` on another host',
    fix: '`starling up --join INVITATION` with a new invitation works too. If no host has the newer key any more, run `starling key rotate`.',
  }),
  /** `subject` is the key file. */
  'key-file-changed': defineProblem<ReportedProblemFields>({
    meaning:
      'The key file does not hold the key that the agent uses. The agent would start with what the file holds, and lose contact with the other hosts.',
    examples: [{ subject: '/etc/starling/cluster.key', reason: 'has an older key than the agent' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `${subject} ${reason}, so a restart would cut this host off`,
        `here, run ${currentLinePhrase}, or copy the file from there`,
      ),
    check: '`sha256sum /etc/starling/cluster.key` here and on another host',
    fix: 'If you are [changing the key by hand](../reference/by-hand.md#change-the-key), restart the agent.',
  }),
  'key-switched': defineLogEvent({
    meaning: 'The operator has given this host a new cluster key.',
    examples: [{}],
    describe: () => infoMessage('switched to a new cluster key'),
  }),
  'key-retired': defineLogEvent({
    meaning: 'Every host has the new cluster key. The old key and its invitations no longer work.',
    examples: [{}],
    describe: () =>
      infoMessage('all hosts have the new cluster key, so the old key no longer works'),
  }),
  'node-locked-out': defineLogEvent<{ node: NodeId; name: string }>({
    meaning:
      'A node was named in `starling key rotate --without NODE`, or joined with the old key after that command. Its routes and connections are gone.',
    examples: [{ node: exampleNodeId, name: exampleNodeName }],
    describe: ({ node, name }) => infoMessage(`locked out ${name} (${node})`),
  }),
}
