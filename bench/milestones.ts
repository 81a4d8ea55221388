/** Reads from an agent's log when it passed each step of its start. */

import type { LabHost } from '../simulations/lab/host.ts'

/** Milestones by the code of their log line. */
export const steps = [
  ['uplink-located', 'its process has started'],
  ['peer-connected', 'its first connection'],
  ['node-joined', 'its first record of another node'],
  ['in-sync', 'in sync'],
  ['claim-tentative', 'its claim is chosen'],
  ['claim-confirmed', 'its claim is confirmed'],
] as const

/**
 * Returns when a host's agent first logged this code. NaN if it never did, for example because it learned everything
 * else first.
 */
export function since(wallMs: number, { logLines }: LabHost, code: string): number {
  const line = logLines.find((each) => each.code === code)
  return line ? Date.parse(String(line.time)) - wallMs : Number.NaN
}
