/** Removes the routing rule with which native/forwarding-hold.c blocks IPv6 forwarding while dockerd starts. */

import { readProgramOutput } from '../../adapters/doctor/fact.ts'

const rule = ['priority', '1', 'not', 'iif', 'lo', 'protocol', '83']

export async function isIpv6ForwardingHeld(): Promise<boolean> {
  const shown = await readProgramOutput('ip', '-6', 'rule', 'show', ...rule)
  return shown.isKnown && shown.value !== ''
}

export const releaseIpv6Forwarding = (): Promise<unknown> =>
  readProgramOutput('ip', '-6', 'rule', 'delete', ...rule, 'blackhole')
