/** Performs the I/O that the core state machine requests ("effects"), and feeds the results back to it as events. */

import type { ResourceReconcileRequest, ResourceReconcileResult } from '../core/kernel/resources.ts'
import type { RouteChange } from '../core/kernel/route.ts'
import { unreachable } from '../core/step/invariant.ts'
import type { Millis } from '../core/step/rng.ts'
import type { CommandResult, Effect } from '../core/vocabulary/effect.ts'
import type { AgentEvent } from '../core/vocabulary/event.ts'
import type { AsyncResult } from '../ports/async-result.ts'
import type { Clock } from '../ports/clock.ts'
import type { ContainerInspector } from '../ports/containers.ts'
import type { Discovery } from '../ports/discovery.ts'
import { errorMessageOf } from '../ports/errors.ts'
import type { Firewall } from '../ports/firewall.ts'
import type { Kernel } from '../ports/kernel.ts'
import type { ProbeSender } from '../ports/probes.ts'
import type { LeaseStore, Store } from '../ports/store.ts'
import type { Telemetry } from '../ports/telemetry.ts'
import type { Transport } from '../ports/transport.ts'
import type { FeatureEffectDispatcher } from './feature-effect-dispatcher.ts'

export interface EffectRunnerDeps {
  readonly clock: Pick<Clock, 'now'>
  readonly kernel: Omit<Kernel, 'start' | 'stop'>
  readonly store: Omit<Store, 'load'>
  readonly leases: LeaseStore
  readonly containers: ContainerInspector
  readonly probes: ProbeSender
  readonly firewall: Pick<Firewall, 'reconcile'>
  readonly transport: Omit<Transport, 'start' | 'stop'>
  /** Absent if discovery is off. */
  readonly discovery?: Pick<Discovery, 'setUplink'>
  /** Absent if no feature adapters run, as in a dry run. */
  readonly features?: Pick<FeatureEffectDispatcher, 'dispatch'>
  readonly telemetry: Telemetry
  readonly deliver: (event: AgentEvent) => void
  readonly reply: (id: number, result: CommandResult) => void
  readonly stop: (exitCode: number) => void
  readonly onRoutesApplied?: ((tookMs: Millis) => void) | undefined
}

export class EffectRunner {
  readonly #options: EffectRunnerDeps
  /** The queue of kernel requests. They run one at a time, so a dump includes all earlier writes. */
  #kernelQueue: (() => void)[] = []
  #kernelRequestStartedAt: Millis | undefined

  constructor(options: EffectRunnerDeps) {
    this.#options = options
  }

  /** The age of the pending kernel request, or 0 if there is none. */
  get kernelWaitMs(): Millis {
    return this.#kernelRequestStartedAt === undefined
      ? 0
      : this.#options.clock.now() - this.#kernelRequestStartedAt
  }

  /**
   * Performs a batch of effects. Feature effects and log events go last, so that they delay neither route changes nor
   * messages to peers.
   */
  readonly perform = (effects: readonly Effect[]): void => {
    for (const effect of effects) if (!isDeferred(effect)) this.#performEffect(effect)
    for (const effect of effects) if (isDeferred(effect)) this.#performEffect(effect)
  }

  #performEffect(effect: Effect): void {
    const { kernel, transport, store, leases, containers } = this.#options
    switch (effect.type) {
      case 'persist-own':
        return this.#deliverWriteResult(store.persistOwnState(effect.own), 'own-persisted')
      case 'persist-known':
        return this.#deliverResult(
          store.persistKnownEntries(effect.known),
          () => storeUnwritableEvent(undefined),
          storeUnwritableEvent,
        )
      case 'persist-lists':
        return this.#deliverWriteResult(store.persistLists(effect), 'lists-persisted')
      case 'persist-leases': {
        const written = effect.anew ? leases.replace(effect.changes) : leases.commit(effect.changes)
        return this.#deliverWriteResult(written, 'leases-persisted')
      }
      case 'inspect-containers':
        return this.#deliverResult(
          containers.inspect(effect.questions),
          (answers) => ({ type: 'containers-inspected', answers }),
          // If the inspection fails, report no results. No container then counts as gone, so no lease is freed.
          () => ({ type: 'containers-inspected', answers: [] }),
        )
      case 'probe-addresses':
        // Probing takes seconds. Run it outside the queue of kernel requests, so that it does not delay them.
        return this.#deliverResult(
          kernel.probeNeighbours(effect.questions),
          ({ silent }) => ({ type: 'addresses-probed', silent }),
          () => ({ type: 'addresses-probed', silent: [] }),
        )
      case 'scan-bridge':
        return this.#deliverResult(
          kernel.scanBridge(effect.questions),
          (scan) => ({ type: 'bridge-scanned', scan }),
          () => ({ type: 'bridge-scanned' }),
        )
      case 'forget-neighbours':
        // Ignore failures: the kernel detects a stale neighbour by itself after half a minute.
        return void kernel.forgetNeighbours(effect.addresses).then(ignore, ignore)
      case 'go-online':
        return transport.setOnline(effect.isOnline)
      case 'publish':
        return transport.publish(effect.entry)
      case 'verdict':
        return transport.reportVerdict(effect.id, effect.verdict)
      case 'send':
        return transport.send(effect.peer, effect.message)
      case 'disconnect':
        return transport.disconnect(effect.peer)
      case 'probe-peer':
        return transport.probe(effect.peer, effect.addresses)
      case 'dial-back':
        return transport.dialBack(effect.peer, effect.addresses)
      case 'digest':
        return transport.setDigest(effect.root)
      case 'connect':
        return transport.setWantedPeers(effect.peers)
      case 'discover':
        return this.#options.discovery?.setUplink(effect)
      case 'seek':
        return transport.setDiscoveredHosts(effect.neighbours)
      case 'apply-routes':
        return this.#applyRoutes(effect.changes)
      case 'dump-kernel':
        return this.#enqueueKernelRequest(
          () => kernel.dump(),
          (dump) => ({ type: 'kernel-dumped', dump }),
          kernelUnreadableEvent,
        )
      case 'look-up-next-hops':
        return this.#enqueueKernelRequest(
          () => kernel.lookUpNextHops(effect.questions),
          (answers) => ({ type: 'next-hops-looked-up', answers }),
          // Report a failed lookup as `kernel-unreadable`. Do not use the `kernel-overrun` event: the core responds to
          // it by rereading the kernel's state and repeating the lookup, so a persistent failure would loop forever.
          kernelUnreadableEvent,
        )
      case 'look-up-usage':
        return this.#enqueueKernelRequest(
          () => kernel.lookUpEffectiveRoutes(effect.questions),
          (answers) => ({ type: 'usage-looked-up', answers }),
          kernelUnreadableEvent,
        )
      case 'locate-uplink':
        // This may spend seconds on a DNS lookup. Run it outside the queue of kernel requests, so that it does not
        // delay them.
        return this.#deliverResult(
          kernel.locateUplink(effect),
          (uplink) => ({ type: 'uplink-located', uplink }),
          kernelUnreadableEvent,
        )
      case 'reconcile':
        return this.#reconcile(effect)
      case 'send-probes':
        return this.#options.probes.send(effect)
      case 'read-activity':
        return this.#deliverResult(
          kernel.readRecentTraffic(effect.families),
          (activity) => ({ type: 'activity-read', ...activity }),
          (reason) => ({ type: 'activity-read', sent: [], heard: [], error: `reading: ${reason}` }),
        )
      case 'reply':
        return this.#options.reply(effect.id, effect.result)
      case 'feature':
        return this.#options.features?.dispatch(effect.effect)
      case 'note':
        return this.#options.telemetry.note(effect.note)
      case 'stop':
        return this.#options.stop(effect.exitCode)
      default:
        return unreachable(effect)
    }
  }

  #reconcile(request: ResourceReconcileRequest): void {
    const { kernel, firewall } = this.#options
    const { resource } = request
    const toResultEvent = (outcome: ResourceReconcileResult): AgentEvent => ({
      type: 'reconciled',
      resource,
      outcome,
    })
    const toErrorEvent = (error: string | undefined): AgentEvent => toResultEvent({ error })
    // nft is slow. Run it outside the queue of kernel requests, so that it does not delay them.
    if (request.table)
      return this.#deliverResult(firewall.reconcile(request), toResultEvent, toErrorEvent)
    switch (request.resource) {
      case 'bridge':
        return this.#enqueueKernelRequest(
          () => kernel.configureBridge(request.desired),
          toErrorEvent,
          toErrorEvent,
        )
      case 'tunnel':
        return this.#enqueueKernelRequest(
          () => kernel.configureTunnel(request.desired),
          toErrorEvent,
          toErrorEvent,
        )
      case 'wireguard':
        // wireguard-go may hang. Call it outside the queue of kernel requests, so that it cannot block them.
        return this.#deliverResult(
          kernel.configureWireguard(request.desired),
          toResultEvent,
          toErrorEvent,
        )
      case 'forwarding': {
        const { families, links } = request.desired
        return this.#enqueueKernelRequest(
          () => kernel.ensureForwarding(families, links),
          toResultEvent,
          toErrorEvent,
        )
      }
      default:
        return this.#deliverResult(firewall.reconcile(request), toResultEvent, toErrorEvent)
    }
  }

  #applyRoutes(changes: readonly RouteChange[]): void {
    const { kernel, clock, onRoutesApplied } = this.#options
    let startedAt = 0
    this.#enqueueKernelRequest(
      () => {
        startedAt = clock.now()
        return kernel.apply(changes)
      },
      (results) => {
        onRoutesApplied?.(clock.now() - startedAt)
        return { type: 'routes-applied', results }
      },
      (error) => ({
        type: 'routes-applied',
        results: changes.map((change) => ({ change, outcome: 'failed', error })),
      }),
    )
  }

  #deliverResult<T>(
    answer: AsyncResult<T>,
    toSuccessEvent: (value: T) => AgentEvent,
    toFailureEvent: (reason: string) => AgentEvent,
  ): void {
    const { deliver } = this.#options
    answer.then(
      (value) => deliver(toSuccessEvent(value)),
      (error) => deliver(toFailureEvent(errorMessageOf(error))),
    )
  }

  #deliverWriteResult(
    written: AsyncResult<unknown>,
    type: `${'own' | 'lists' | 'leases'}-persisted`,
  ): void {
    this.#deliverResult(
      written,
      () => ({ type }),
      (error) => ({ type, error }),
    )
  }

  #enqueueKernelRequest<T>(
    request: () => AsyncResult<T>,
    toSuccessEvent: (value: T) => AgentEvent,
    toFailureEvent: (reason: string) => AgentEvent,
  ): void {
    this.#kernelQueue.push(() => {
      const end = (event: AgentEvent): AgentEvent => {
        this.#kernelRequestStartedAt = undefined
        this.#runNextKernelRequest()
        return event
      }
      this.#deliverResult(
        request(),
        (value) => end(toSuccessEvent(value)),
        (reason) => end(toFailureEvent(reason)),
      )
    })
    this.#runNextKernelRequest()
  }

  #runNextKernelRequest(): void {
    if (this.#kernelRequestStartedAt !== undefined) return
    const work = this.#kernelQueue.shift()
    if (!work) return
    this.#kernelRequestStartedAt = this.#options.clock.now()
    work()
  }
}

const kernelUnreadableEvent = (reason: string): AgentEvent => ({
  type: 'kernel-unreadable',
  reason,
})

const storeUnwritableEvent = (reason: string | undefined): AgentEvent => ({
  type: 'problem-reported',
  report: {
    code: 'store-unwritable',
    subject: 'known nodes',
    reason: reason ?? '',
    active: reason !== undefined,
  },
})

/**
 * True for the effects that run last in a batch: log events and `stop`. `stop` must be among them, or the agent would
 * exit before logging why.
 */
const isDeferred = ({ type }: Effect): boolean =>
  type === 'feature' || type === 'note' || type === 'stop'

const ignore = (): void => undefined
