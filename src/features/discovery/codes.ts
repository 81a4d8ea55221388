/** The problem codes and messages of LAN discovery. */

import { defineProblem, type ReportedProblemFields, warningMessage } from '../../core/codes/code.ts'

declare module '../../core/vocabulary/note.ts' {
  interface FeatureLogEventDefinitions {
    discovery: typeof discoveryMessages
  }
}

export const discoveryMessages = {
  /** `subject`: the interface used for discovery. */
  'discovery-failed': defineProblem<ReportedProblemFields>({
    meaning:
      'Multicast DNS fails: another program holds UDP port 5353, a firewall refuses the packets, or somebody floods the port. Seeds and connections still work.',
    examples: [{ subject: 'eth0', reason: 'EADDRINUSE' }],
    describe: ({ subject, reason }) =>
      warningMessage(
        `the agent finds no others by multicast DNS on ${subject}: ${reason}`,
        'allow UDP port 5353 there, and let no program hold it for itself (ss -ulpn sport = 5353); or use --seed and --discover off',
      ),
    check: '`nft list ruleset`',
  }),
}
