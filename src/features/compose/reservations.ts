/** Holds the services that running commands are about to create. A command that is killed stops renewing them. */

import type { Clock } from '../../ports/clock.ts'
import { type Reservation, reservationLifetimeMs } from './core/local-services.ts'
import type { ReservationInfo } from './proto/starling.ts'

export class Reservations {
  readonly #clock: Clock
  readonly #onExpiry: () => void
  readonly #byCommand = new Map<string, Reservation & { cancelTimer(): void }>()

  constructor(clock: Clock, onExpiry: () => void) {
    this.#clock = clock
    this.#onExpiry = onExpiry
  }

  get all(): Reservation[] {
    return Array.from(this.#byCommand.values(), ({ cancelTimer: _, ...reservation }) => reservation)
  }

  set(project: string, { id, services, tentative }: ReservationInfo): void {
    this.#byCommand.get(id)?.cancelTimer()
    this.#byCommand.delete(id)
    if (services.length === 0) return
    const cancelTimer = this.#clock.schedule(this.#clock.now() + reservationLifetimeMs, () => {
      this.#byCommand.delete(id)
      this.#onExpiry()
    })
    const state = tentative ? 'tentative' : 'creating'
    this.#byCommand.set(id, { project, services, state, cancelTimer })
  }

  close(): void {
    for (const { cancelTimer } of this.#byCommand.values()) cancelTimer()
  }
}
