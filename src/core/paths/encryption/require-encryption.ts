/** Decides when a host may go from offering encryption to requiring it. */

import { requiresEncryption } from '../../kernel/tables/kill-switch.ts'
import type { NftSetElements } from '../../kernel/tables/table.ts'
import { isAgentOrHostDown } from '../../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../../liveness/liveness-tracker.ts'
import type { OwnRecord } from '../../records/own-record.ts'
import type { SettingsRollout } from '../../records/settings-rollout.ts'
import type { PathFinder } from '../path-finder.ts'
import type { PathToPeer } from '../path-to-peer.ts'

interface EncryptionStageDeps {
  readonly staged: SettingsRollout
  readonly own: OwnRecord
  readonly liveness: LivenessTracker
  readonly finder: PathFinder
  readonly killSwitchAtStart: NftSetElements | undefined
  hasDevice(): boolean
}

/**
 * Delays enforcing `encrypt=required` until all hosts offer encryption and all encrypted paths work. Until then
 * plaintext still works, so the change can be rolled back safely.
 */
export function requireEncryptionOnceAllAreReady(deps: EncryptionStageDeps): void {
  const { staged, own, liveness, finder, killSwitchAtStart, hasDevice } = deps
  const isDoubtful = (path: PathToPeer): boolean =>
    path.isSilent || path.isUndecided || (path.state === 'untested' && !finder.isSettled)
  staged.add({
    setting: 'encrypt',
    value: 'required',
    isInKernel: requiresEncryption(killSwitchAtStart),
    isShownBy: ({ wireguard }) => wireguard?.isRequired === true,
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
