/** Defines the diagnostic codes and messages of the fast path. */

import {
  defineLogEvent,
  defineProblem,
  type ReportedProblemFields,
  warningMessage,
} from '../../core/codes/code.ts'
import { adviceIfModulesMissing } from '../../core/text/kernel-modules.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    fastPath: typeof fastPathMessages
  }
}

export const fastPathMessages = {
  'fast-path-unavailable': defineLogEvent<{ error: string }>({
    meaning:
      'The agent cannot make the flowtable of the [fast path](../guides/fast-path.md). All packets take the ordinary path, and the agent keeps trying.',
    examples: [
      { error: 'Linux 6.1.0-18-amd64 lacks the modules nf_flow_table_inet and nft_flow_offload' },
      { error: 'nft: Error: Could not process rule: Operation not supported' },
    ],
    describe: ({ error }) =>
      warningMessage(
        `the fast path is not in use: ${error}`,
        adviceIfModulesMissing(error) ??
          'check that the host has Linux 5.13 and nft 1.0.2 or later, or set fastPath to false',
      ),
  }),
  /** `subject` is the file, and `reason` is the name of the table. */
  'fast-path-saved': defineProblem<ReportedProblemFields>({
    meaning:
      "The table of the fast path has been saved with the host's own rules. It names containers' interfaces, which do not exist at the next boot, so nft then loads none of the file's rules.",
    examples: [{ subject: '/etc/nftables.conf', reason: 'inet starling-fast' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `${subject} will not load, because it contains the table ${reason}`,
        'delete that table from the file; the agent writes it by itself',
      ),
    check: '`nft --check --file /etc/nftables.conf`',
  }),
}
