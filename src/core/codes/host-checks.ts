/** Problem codes for the checks that the agent repeats. Each `reason` is a message and its fix, with ` -> ` between them. */

import { defineProblem, type ReportedProblemFields, warningMessage } from './code.ts'

export const hostCheckDefinitions = {
  /** `subject` is the check's code. */
  'check-failed': defineProblem<ReportedProblemFields>({
    meaning:
      'A [check of `starling doctor`](doctor.md) fails. The agent repeats the checks whose failure it would not otherwise notice.',
    examples: [
      { subject: 'state-write', reason: '/var/lib/starling is read-only -> mount it writable' },
    ],
    describe: ({ subject, reason }) => {
      const [message, fix = 'starling doctor'] = reason.split(' -> ')
      return warningMessage(`the check ${subject} fails: ${message}`, fix)
    },
    check: '`starling doctor`',
    fix: 'Follow the advice in the message.',
  }),
  'lost-at-boot': defineProblem<ReportedProblemFields>({
    meaning:
      "The agent needs something that the next boot will not bring back: a kernel module, IPv6, its state directory or its service. It goes by the host's files, and does not check whether your firewall rules are saved.",
    examples: [
      {
        subject: 'service',
        reason:
          'the agent will not start, because its service is not enabled -> systemctl enable starling',
      },
    ],
    describe: ({ reason }) => {
      const [message, fix = 'starling doctor'] = reason.split(' -> ')
      return warningMessage(`after the next boot, ${message}`, fix)
    },
    check: '`systemctl is-enabled starling; grep -r . /etc/modules-load.d /etc/modprobe.d`',
    fix: 'Follow the advice in the message before you reboot.',
  }),
}
