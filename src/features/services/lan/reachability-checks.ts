/**
 * Finds containers that cannot reply to LAN clients, for example because of a default route on another network and a
 * strict rp_filter.
 */

import type { Address } from '../../../core/ip/address.ts'
import { isDeepEqual } from '../../../core/step/equal.ts'
import type { DaemonContext } from '../../../daemon/hooks.ts'
import { runRepeatedly } from '../../../ports/clock.ts'
import type { LanReachabilityCheck } from '../core/lan/lan-address-planner.ts'
import { probeTcpPort } from '../tcp-probe.ts'

const checkIntervalMs = 5_000

export function startLanReachabilityChecks(
  { clock, deliver }: Pick<DaemonContext, 'clock' | 'deliver'>,
  closeSignal: AbortSignal,
): { update(checks: readonly LanReachabilityCheck[]): void; stop(): Promise<void> } {
  let wanted: readonly LanReachabilityCheck[] = []
  let reported: readonly Address[] = []
  const { stop } = runRepeatedly(clock, async () => {
    const dropped = await findUnreachableFromLan(wanted, closeSignal)
    if (!closeSignal.aborted && !isDeepEqual(dropped, reported))
      deliver({ type: 'lan-answers-checked', dropped })
    reported = dropped
    return checkIntervalMs
  })
  return {
    update(checks) {
      wanted = checks
    },
    stop,
  }
}

async function findUnreachableFromLan(
  checks: readonly LanReachabilityCheck[],
  closeSignal: AbortSignal,
): Promise<Address[]> {
  const found = checks.map(async (check) => {
    const { address, port } = check
    const isSilent = async () => (await probeTcpPort(check, closeSignal)).answer === 'none'
    if (!(await isSilent())) return []
    // The probe from the host's LAN address got no reply, but the container may simply have exited. Check that it is
    // alive by probing it from the host's bridge address.
    const { answer } = await probeTcpPort({ address, port }, closeSignal)
    return (answer === 'accepted' || answer === 'refused') && (await isSilent()) ? [address] : []
  })
  return (await Promise.all(found)).flat()
}
