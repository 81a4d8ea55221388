/** Implements `starling key status`. */

import { formatLabelledRows } from '../layout.ts'
import {
  type CommonOptions,
  exitCode,
  fetchStatus,
  printJson,
  withAgentClient,
} from '../session.ts'

export function showKeyStatus(options: CommonOptions): Promise<number> {
  return withAgentClient(options, async (agent) => {
    const { keyIds, lockedOut, problems } = await fetchStatus(agent)
    if (options.json) {
      printJson({
        /** Fingerprints of the cluster key, and during a rotation of the older keys that still work. */
        keyIds,
        /** The nodes that rotations have locked out. */
        lockedOut: lockedOut.map(({ node, name }) => ({
          /** Id of the node. */
          node,
          /** Its name. Empty if this host has never known it. */
          name,
        })),
      })
      return exitCode.success
    }
    const nodes = lockedOut.map(({ node, name }) => (name ? `${name} (${node})` : node))
    const warnings = problems.filter(({ code }) => code.startsWith('key-'))
    const lines = formatLabelledRows([
      ['key', keyIds[0] ? `fingerprint ${keyIds[0]}` : 'none'],
      ['locked out', nodes.join(', ') || 'nobody'],
      ...warnings.map(({ message, mend }) => ['warning', `${message} -> ${mend}`] as const),
    ])
    console.log(lines.join('\n'))
    return exitCode.success
  })
}
