/** Decides when a host may go from offering encryption to requiring it. */

import { isAgentOrHostDown } from '../../liveness/failure-reports.ts'
import type { LivenessTracker } from '../../liveness/liveness.ts'
import type { OwnRecord } from '../../records/own-record.ts'
import type { SettingsRollout } from '../../records/staged-settings.ts'
import type { PathToPeer } from '../path.ts'
import type { PathFinder } from '../path-finder.ts'

interface EncryptionStageDeps {
  readonly staged: SettingsRollout
  readonly own: OwnRecord
  readonly liveness: LivenessTracker
  readonly finder: PathFinder
  hasDevice(): boolean
}

/**
 * Delays enforcing `encrypt=required` until all hosts offer encryption and all encrypted paths work. Until then
 * plaintext still works, so the change can be rolled back safely.
 */
export function requireEncryptionOnceAllAreReady(deps: EncryptionStageDeps): void {
  const { staged, own, liveness, finder, hasDevice } = deps
  const isDoubtful = (path: PathToPeer): boolean =>
    path.isSilent || path.isUndecided || (path.state === 'untested' && !finder.isSettled)
  staged.add({
    setting: 'encrypt',
    value: 'required',
    isReadyHere: hasDevice,
    isCompatibleWith: ({ origin, wireguard }) =>
      wireguard !== undefined &&
      (isAgentOrHostDown(liveness.stateOf(origin)) ||
        !finder.paths.toNode(origin).some(isDoubtful)),
    takeEffect() {
      own.wireguard = { ...own.wireguard, isRequired: true }
      finder.handleOwnUnderlayChange()
    },
  })
  if (staged.isWaiting('encrypt')) own.wireguard = { ...own.wireguard, isRequired: false }
}
