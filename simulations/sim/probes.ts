/** Simulates an agent's probe sockets, by routing path probes and their echoes through the simulated kernels. */

import type { Address } from '../../src/core/ip/address.ts'
import type { ProbeBatch } from '../../src/core/paths/probe.ts'
import type { Millis } from '../../src/core/step/rng.ts'
import type { ProbeEvent, ProbeSender } from '../../src/ports/probes.ts'
import type { FakeKernel } from './kernel.ts'
import type { Random } from './random.ts'
import { canDeliverPacket } from './traffic.ts'
import { remoteHostAddressOf } from './underlay.ts'

export interface FakeProbeSenderDeps {
  readonly kernel: FakeKernel
  readonly random: Random
  now(): Millis
  /**
   * Runs the callback after the simulated network latency of one datagram, but not before the receiving agent is
   * running.
   */
  later(callback: () => void): void
  /** Returns the probe sender of the agent that runs at `address`, if its host is reachable. */
  at(address: Address): FakeProbeSender | undefined
  /** Routes a probe packet through the simulated WireGuard, and returns the probe sockets of the receiving host. */
  behindWireguard(packet: Record<'from' | 'to', Address>): FakeProbeSender | undefined
  deliver(event: ProbeEvent): void
}

/** How long conntrack remembers a UDP flow. */
const flowMs = 30_000

export class FakeProbeSender implements ProbeSender {
  readonly #around: FakeProbeSenderDeps
  readonly #bound = new Set<string>()
  readonly #sentAt = new Map<string, Millis>()

  constructor(surroundings: FakeProbeSenderDeps) {
    this.#around = surroundings
  }

  send({ test, from, to, sizes }: ProbeBatch): void {
    const { now, deliver } = this.#around
    const sentAt = now()
    this.#bound.add(from.text)
    for (const size of sizes) {
      this.#carry({ from, to, size }, (other) =>
        other.#carry({ from: to, to: from, size: 80 }, (back) => {
          if (back === this) deliver({ type: 'probe-echoed', test, size, rttMs: now() - sentAt })
        }),
      )
    }
  }

  #carry(
    { from, to, size }: { from: Address; to: Address; size: number },
    arrived: (at: FakeProbeSender) => void,
  ): void {
    const { kernel, random, now, at, behindWireguard } = this.#around
    this.#sentAt.set(to.text, now())
    const host = remoteHostAddressOf(kernel.routeTo(to))
    const isEncrypted = kernel.routeTo(to)?.type === 'encrypted'
    const other = isEncrypted ? behindWireguard({ from, to }) : host && at(host)
    if (!other) return
    const there = other.#around.kernel
    const { dropsInput, lossRate } = there.conditions
    const isReply = now() < (other.#sentAt.get(from.text) ?? -flowMs) + flowMs
    if (!other.#bound.has(to.text) || !there.has(to) || (dropsInput && !isReply)) return
    if (lossRate && random.chance(lossRate)) return
    if (
      !isEncrypted &&
      !canDeliverPacket({ kernel, address: from }, { kernel: there, address: to }, size)
    )
      return
    other.#around.later(() => arrived(other))
  }
}
