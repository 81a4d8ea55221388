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
  afterLatency(callback: () => void): void
  /** Returns the probe sender of the agent that runs at `address`, if its host is reachable. */
  senderAt(address: Address): FakeProbeSender | undefined
  /** Routes a probe packet through the simulated WireGuard, and returns the probe sockets of the receiving host. */
  wireguardRecipient(packet: Record<'from' | 'to', Address>): FakeProbeSender | undefined
  deliver(event: ProbeEvent): void
}

/** How long conntrack remembers a UDP flow. */
const udpFlowTimeoutMs = 30_000

export class FakeProbeSender implements ProbeSender {
  readonly #deps: FakeProbeSenderDeps
  readonly #boundAddresses = new Set<string>()
  readonly #sentAt = new Map<string, Millis>()

  constructor(deps: FakeProbeSenderDeps) {
    this.#deps = deps
  }

  send({ test, from, to, sizes }: ProbeBatch): void {
    const { now, deliver } = this.#deps
    const sentAt = now()
    this.#boundAddresses.add(from.text)
    for (const size of sizes) {
      this.#sendDatagram({ from, to, size }, (other) =>
        other.#sendDatagram({ from: to, to: from, size: 80 }, (back) => {
          if (back === this) deliver({ type: 'probe-echoed', test, size, rttMs: now() - sentAt })
        }),
      )
    }
  }

  #sendDatagram(
    { from, to, size }: { from: Address; to: Address; size: number },
    onArrival: (at: FakeProbeSender) => void,
  ): void {
    const { kernel, random, now, senderAt, wireguardRecipient } = this.#deps
    this.#sentAt.set(to.text, now())
    const host = remoteHostAddressOf(kernel.routeTo(to))
    const isEncrypted = kernel.routeTo(to)?.type === 'encrypted'
    const other = isEncrypted ? wireguardRecipient({ from, to }) : host && senderAt(host)
    if (!other) return
    const remoteKernel = other.#deps.kernel
    const { acceptsOnlyReplies, lossRate } = remoteKernel.conditions
    const isReply = now() < (other.#sentAt.get(from.text) ?? -udpFlowTimeoutMs) + udpFlowTimeoutMs
    if (
      !other.#boundAddresses.has(to.text) ||
      !remoteKernel.hasAddress(to) ||
      (acceptsOnlyReplies && !isReply)
    )
      return
    if (lossRate && random.chance(lossRate)) return
    if (
      !isEncrypted &&
      !canDeliverPacket({ kernel, address: from }, { kernel: remoteKernel, address: to }, size)
    )
      return
    other.#deps.afterLatency(() => onArrival(other))
  }
}
