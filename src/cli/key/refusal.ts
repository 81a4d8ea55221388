/** Explains why a host refuses the key of a rotation. */

import type { ClusterKeyChange } from '../../wire/cluster-key.ts'
import type { KeyClassification } from '../../wire/key-history.ts'
import type { PeerInfo } from '../../wire/proto/starling.ts'

/** Returns undefined if the host takes the line, or has taken it already. `nodes` is empty if they are unknown. */
export function explainRefusal(
  classification: KeyClassification,
  change: ClusterKeyChange,
  nodes: readonly PeerInfo[],
): string | undefined {
  const stillHere = change.lockedOut.filter(
    (id) => nodes.length === 0 || nodes.some(({ node }) => node === id),
  )
  const refusals: Partial<Record<KeyClassification, string>> = {
    earlier: 'the line is from an earlier rotation: starling key show prints the line of this host',
    'losing-rival':
      'two rotations began at once, and the one of this host wins: run the line from starling key show on all other hosts',
    'conflicting-rival': `two rotations began at once, and each keeps a host that the other locks out: run starling key rotate ${stillHere.map((id) => `--without ${id}`).join(' ')} here, and its line on all other hosts`,
    foreign:
      "the line does not replace this host's key: it is from an earlier rotation, from another cluster, or from a host that has missed a lock-out. Get the line from starling key show on a host whose status is OK; if this host refuses that too, copy that host's key file, and restart the agent",
  }
  return refusals[classification]
}
