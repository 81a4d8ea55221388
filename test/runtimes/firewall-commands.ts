/** Picks the commands for the firewall out of what `starling up` or `starling set` has printed. */

import assert from 'node:assert/strict'

/** Returns them as a script, exactly as a user would paste them. */
export function firewallCommandsIn(printed: string): string {
  const lines = printed.match(/(?<=^ {4})(ufw|firewall-cmd|ip6?tables|printf|sed) .*/gm)
  assert.ok(lines, printed)
  return lines.join('\n')
}
