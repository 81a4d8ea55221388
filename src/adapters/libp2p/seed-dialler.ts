/** Dials all addresses of one seed (a bootstrap peer) until each is connected. Reports each problem only once. */

import { networkInterfaces } from 'node:os'
import type { NodeId } from '../../core/records/record.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import type { Clock } from '../../ports/clock.ts'
import type { DialFailure, Dialler, DialOutcome } from './dialler.ts'
import type { RedialTask } from './redial-scheduler.ts'
import { type Seed, type SeedResolver, tcpMultiaddr } from './seed-resolver.ts'

export interface SeedDiallerDeps {
  readonly clock: Clock
  readonly resolver: SeedResolver
  readonly dialler: Dialler
  readonly needsConnection: (peer: NodeId) => boolean
  /**
   * Returns the id of the cluster member at `address`. Without this lookup, every node would dial the seeds after a
   * cluster-wide restart, just to learn their ids.
   */
  readonly memberAt?: ((address: string) => NodeId | undefined) | undefined
  readonly onResolved: (ip: string) => void
  /** True if this node may dial the address. Seeds configured by the operator are always allowed. */
  readonly mayDial: (ip: string) => boolean
  readonly isOwnAddress: (ip: string, port: number) => boolean
  readonly report: (report: ProblemReport) => void
  readonly onSeedIsSelf: () => void
}

type Fault = Pick<ProblemReport, 'code' | 'reason' | 'keysDiffer'>

/** A failure is reported only once it has lasted this long. Hosts that start together need time to find each other. */
const failureGraceMs = 1_000
/**
 * A handshake is reported as slow after half the handshake timeout. A joining node needs the report before it gives up
 * waiting and starts alone.
 */
const slowHandshakeMs = 2_500
/** How often to resolve the seed's name again, because its addresses may change. */
const resolveIntervalMs = 30_000

export class SeedDialler implements RedialTask {
  readonly key: string
  readonly repeatAfterMs = resolveIntervalMs
  readonly #seed: Seed
  readonly #deps: SeedDiallerDeps
  /** The peer that last answered at each address. */
  #peerByAddress = new Map<string, NodeId>()
  #failingSince: Millis | undefined
  #reportedFault: Fault | undefined
  #isSelf = false
  #ended = false

  constructor(seed: Seed, deps: SeedDiallerDeps) {
    this.key = `seed ${seed.text}`
    this.#seed = seed
    this.#deps = deps
  }

  /** True if, at the last attempt, all of the seed's addresses belonged to this node. */
  get isSelf(): boolean {
    return this.#isSelf
  }

  hasReached(peer: NodeId): boolean {
    return [...this.#peerByAddress.values()].includes(peer)
  }

  /** Clears any problem reported for the seed. Called when the seed is removed. */
  stopReporting(): void {
    this.#report(undefined)
    this.#ended = true
  }

  async attempt(): Promise<boolean> {
    const startedAt = this.#deps.clock.now()
    const resolution = await this.#deps.resolver.resolve(this.#seed)
    if (!resolution.ok) {
      this.#isSelf = false
      this.#handleFailure({ code: 'seed-unresolvable', reason: resolution.reason }, startedAt)
      return false
    }
    const { addresses } = resolution
    if (!addresses.every((ip) => this.#deps.mayDial(ip))) {
      const reason = 'it is outside dialNetworks'
      this.#handleFailure({ code: 'dial-forbidden', reason }, Number.NEGATIVE_INFINITY)
      return true
    }
    for (const ip of addresses) this.#deps.onResolved(ip)
    const outcomes = await Promise.all(addresses.map((ip) => this.#dialIfNeeded(ip)))
    this.#recordPeers(addresses, outcomes)
    this.#isSelf = outcomes.every(({ type }) => type === 'self')
    // A seed name may resolve to many hosts. The seed counts as working if any of them is connected.
    const works = this.#isSelf || outcomes.some(({ type }) => type === 'connected')
    const failures = outcomes.filter((outcome) => outcome.type === 'failed')
    if (works) {
      this.#failingSince = undefined
      this.#report(undefined)
    } else this.#handleFailure(mostInformative(failures), startedAt)
    if (this.#isSelf) this.#deps.onSeedIsSelf()
    return failures.length === 0
  }

  #dialIfNeeded(ip: string): Promise<DialOutcome> | DialOutcome {
    const { port, peer } = this.#seed
    const lastPeer = this.#peerByAddress.get(ip)
    // Do this cheap check before calling `isOwnAddress`. `isOwnAddress` lists all interfaces, which blocks the event
    // loop on a host with many containers.
    if (lastPeer && !this.#deps.needsConnection(lastPeer))
      return { type: 'connected', peer: lastPeer }
    if (this.#deps.isOwnAddress(ip, port)) return { type: 'self' }
    const known = lastPeer ?? peer ?? this.#deps.memberAt?.(`${tcpMultiaddr(ip, port)}`)
    if (known && !this.#deps.needsConnection(known)) return { type: 'connected', peer: known }
    return this.#dial(ip)
  }

  async #dial(ip: string): Promise<DialOutcome> {
    const { port, peer } = this.#seed
    let cancel = () => {}
    const outcome = await this.#deps.dialler.dial([tcpMultiaddr(ip, port, peer)], () => {
      cancel()
      const at = this.#deps.clock.now() + slowHandshakeMs
      cancel = this.#deps.clock.schedule(at, () => this.#report(slowHandshakeFault))
    })
    cancel()
    return outcome
  }

  #recordPeers(addresses: readonly string[], outcomes: readonly DialOutcome[]): void {
    const peerByAddress = new Map<string, NodeId>()
    for (const [index, ip] of addresses.entries()) {
      const outcome = outcomes[index]
      const peer = outcome?.type === 'connected' ? outcome.peer : this.#peerByAddress.get(ip)
      if (peer) peerByAddress.set(ip, peer)
    }
    this.#peerByAddress = peerByAddress
  }

  #handleFailure(fault: Fault, startedAt: Millis): void {
    this.#failingSince ??= startedAt
    if (this.#deps.clock.now() - this.#failingSince >= failureGraceMs) this.#report(fault)
  }

  #report(fault: Fault | undefined): void {
    const before = this.#reportedFault
    const isSame = before?.code === fault?.code
    // Report again if the details have changed, even if the problem code has not. For example, "has not answered the
    // handshake yet" is replaced once the handshake's result is known.
    const hasNewDetails =
      before === slowHandshakeFault
        ? fault !== slowHandshakeFault
        : before?.keysDiffer !== fault?.keysDiffer
    if (this.#ended || (isSame && !hasNewDetails)) return
    this.#reportedFault = fault
    const subject = this.#seed.text
    if (before && !isSame) this.#deps.report({ ...before, subject, active: false })
    if (fault) this.#deps.report({ ...fault, subject, active: true })
  }
}

const slowHandshakeFault: Fault = {
  code: 'handshake-failed',
  reason: 'the host answers, but has not answered the handshake yet',
}

/** True if `ip` is an address of this host and covered by `listen`. */
export function isOwnListenAddress(ip: string, listen: readonly string[]): boolean {
  const own = Object.values(networkInterfaces()).some((addresses) =>
    addresses?.some(({ address }) => address === ip),
  )
  return own && (listen.includes(ip) || listen.includes(ip.includes(':') ? '::' : '0.0.0.0'))
}

function mostInformative(failures: readonly DialFailure[]): Fault {
  const failure = failures.find(({ code }) => code !== 'seed-unreachable') ?? failures[0]
  if (!failure) return { code: 'seed-unreachable', reason: 'nobody else is there' }
  const { type: _, ...fault } = failure
  return fault
}
