/**
 * Finds containers that cannot reply to LAN clients, for example because of a default route on another network and a
 * strict rp_filter.
 */

import type { Address } from '../../../core/ip/address.ts'
import { isEqual } from '../../../core/step/equal.ts'
import type { DaemonContext } from '../../../daemon/hooks.ts'
import { repeat } from '../../../ports/clock.ts'
import type { AnswerCheck } from '../core/lan/lan.ts'
import { handshake } from '../handshake.ts'

const pauseMs = 5_000

export function checkAnswers(
  { clock, deliver }: Pick<DaemonContext, 'clock' | 'deliver'>,
  closing: AbortSignal,
): { update(checks: readonly AnswerCheck[]): void; stop(): Promise<void> } {
  let wanted: readonly AnswerCheck[] = []
  let reported: readonly Address[] = []
  const { stop } = repeat(clock, async () => {
    const dropped = await findUnanswering(wanted, closing)
    if (!closing.aborted && !isEqual(dropped, reported))
      deliver({ type: 'lan-answers-checked', dropped })
    reported = dropped
    return pauseMs
  })
  return {
    update(checks) {
      wanted = checks
    },
    stop,
  }
}

async function findUnanswering(
  checks: readonly AnswerCheck[],
  closing: AbortSignal,
): Promise<Address[]> {
  const found = checks.map(async (check) => {
    const { address, port } = check
    const isSilent = async () => (await handshake(check, closing)).answer === 'none'
    if (!(await isSilent())) return []
    // Also probe from the gateway, to rule out a container that has simply exited.
    const { answer } = await handshake({ address, port }, closing)
    return (answer === 'accepted' || answer === 'refused') && (await isSilent()) ? [address] : []
  })
  return (await Promise.all(found)).flat()
}
