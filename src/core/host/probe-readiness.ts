/** Checks whether this host's own rules and devices are ready for the probes of a candidate. */

import { contains, type Prefix } from '../ip/prefix.ts'
import { guardTable } from '../kernel/tables/guard.ts'
import { killSwitchTable } from '../kernel/tables/kill-switch.ts'
import { type Candidate, isEncrypted } from '../paths/candidates.ts'
import type { Path } from '../paths/path.ts'
import type { Paths } from '../paths/paths.ts'
import type { Reconciler } from './reconciler.ts'
import { peerKeyOf } from './wireguard-device.ts'

export function passesProbes(
  path: Path,
  candidate: Candidate,
  paths: Paths,
  reconciler: Reconciler,
): boolean {
  const covers = (prefix: Prefix) => path.subnet && contains(prefix, path.subnet)
  if (isEncrypted(candidate)) {
    const key = peerKeyOf(path, candidate, paths)
    const carries = (prefix: Prefix) =>
      path.trial ? prefix.text === path.testRoute?.text : covers(prefix)
    const peers = reconciler.observed('wireguard')?.peers
    // If the peers are unknown, the device of an earlier run may still have the right ones.
    const hasPeer =
      peers?.some(({ publicKey, allowed }) => publicKey === key && allowed.some(carries)) ??
      !path.trial
    return candidate.ifindex !== 0 && hasPeer
  }
  if (reconciler.observed(killSwitchTable)?.covered.some(covers)) return false
  const guard = reconciler.observed(guardTable)
  if (candidate.kind === 'direct' || !guard) return true
  return guard.senders.some(
    ({ address, prefix }) => address.text === candidate.far.text && covers(prefix),
  )
}
