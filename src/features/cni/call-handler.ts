/**
 * Executes the CNI plugin's calls.
 *
 * Calls for the same container interface run one at a time. A DEL that the plugin queued on disk runs before any later
 * ADD. An ADD is rolled back if its result never reaches the runtime. Together, these rules keep leases from leaking.
 */

import {
  attachmentKey,
  type ContainerAttachment,
  isPlaceholderLease,
  type Lease,
} from '../../core/addresses/lease.ts'
import { areLeasesUnreadable, findReadinessProblem } from '../../core/addresses/readiness.ts'
import { unreachable } from '../../core/step/invariant.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import type { Clock } from '../../ports/clock.ts'
import type { ContainerInspector } from '../../ports/containers.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import type { ContainerStartGate, DnsSettingsSource } from '../offers.ts'
import type { PluginConnection, PluginResponse } from './plugin-connection.ts'
import { withPodmanLabels } from './podman-labels.ts'
import { QueuedCniDelCalls } from './queued-cni-del-calls.ts'
import { parseRawCniCall, type RawCniCall } from './wire/call.ts'
import {
  areDifferentNamespaces,
  isLeaseNewerThanCniCall,
  type UptimeAndWallTime,
  type UptimeTimestamp,
} from './wire/call-time.ts'
import { CniFailure, formatCniFailure, toCniFailure } from './wire/failure.ts'
import { cniVersionForResponse } from './wire/network-config.ts'
import {
  type CniAddRequest,
  type CniCheckRequest,
  type CniDelRequest,
  type CniGcRequest,
  parseRequest,
  timestampOfCall,
} from './wire/request.ts'
import { checkPrefixLengths } from './wire/requested-addresses.ts'
import {
  checkAddressesStillOwned,
  checkAgainstPrevResult,
  formatCniAddResult,
  formatCniResultWithDns,
  leasesToGarbageCollect,
} from './wire/results.ts'

const emptySuccessResponse: PluginResponse = { exitCode: 0, text: '' }

interface PendingAdd {
  readonly uptimeMs: number
  /** True once the DELs queued on disk have been executed, so that this ADD may proceed. */
  mayProceed: boolean
  isCancelled: boolean
  /** Resolves if a later DEL for the same container interface cancels this ADD. */
  readonly cancellation: PromiseWithResolvers<false>
}

export interface CniCallHandlerDeps {
  readonly agentControl: AgentControl
  readonly containers: ContainerInspector
  readonly dns?: Pick<DnsSettingsSource, 'settingsFor'> | undefined
  readonly startGate?: ContainerStartGate | undefined
  readonly clock: Clock
  readonly now: () => UptimeAndWallTime
  /** The directory in which the plugin stores DELs that no agent answered. */
  readonly delQueueDirectory: string
}

export class CniCallHandler {
  readonly #deps: CniCallHandlerDeps
  readonly #delQueue: QueuedCniDelCalls
  readonly #attachmentQueue = new SerialQueue()
  /** The ADDs in progress, keyed by attachment (a container's interface on a network). */
  readonly #pendingAdds = new Map<string, Set<PendingAdd>>()
  /** When the agent stopped being ready to give containers addresses. Undefined while it is ready. */
  #unreadySince: Millis | undefined
  /** The container interfaces whose ADD was rolled back, but whose leases still have to be released. */
  readonly #pendingRollbacks = new Map<string, ContainerAttachment>()

  constructor(deps: CniCallHandlerDeps) {
    this.#deps = deps
    this.#delQueue = new QueuedCniDelCalls(deps.delQueueDirectory, (body) =>
      this.#runQueuedDel(body),
    )
  }

  /** Retries pending rollbacks and executes the queued DELs. Rejects if the queue directory cannot be read. */
  async runPendingCleanups(): Promise<void> {
    this.#statusFailure()
    for (const [key, attachment] of this.#pendingRollbacks) {
      if (this.#pendingAdds.has(key)) continue
      await this.#attachmentQueue.runFor(key, async () => {
        if (this.#pendingRollbacks.has(key)) await this.#rollBackAdd(key, attachment)
      })
    }
    await this.#delQueue.drain()
  }

  /**
   * Handles one request from the CNI plugin. If it is left unanswered, the plugin behaves as if no agent were running.
   */
  async handleRequest(body: Uint8Array, caller: PluginConnection): Promise<unknown> {
    const call = parseRawCniCall(body)
    if (!call) return
    const request = parseRequest(call)
    if (request instanceof CniFailure) return caller.sendResponse(failureResponse(request, call))
    switch (request.type) {
      case 'add':
        return this.#handleAdd(request, call, caller)
      case 'dns': {
        const ours = this.#deps.dns?.settingsFor(this.#leasesOf(request.attachment))
        return caller.sendResponse({
          exitCode: 0,
          text: formatCniResultWithDns(request.result, ours),
        })
      }
      case 'del':
        return this.#handleDel(request, call, caller)
      case 'check':
        return caller.sendResponse(this.#handleCheck(request, call))
      case 'gc':
        await this.#handleGc(request, timestampOfCall(call))
        return caller.sendResponse(emptySuccessResponse)
      case 'status':
        return caller.sendResponse(responseFor(this.#statusFailure(), call))
      default:
        return unreachable(request)
    }
  }

  /**
   * Returns the failure that STATUS should report, if any. A temporary problem is reported only once it has lasted
   * `toleratedOutageMs`.
   */
  #statusFailure(): CniFailure | undefined {
    const found = findReadinessProblem(this.#deps.agentControl.view())
    const now = this.#deps.clock.now()
    const since = this.#unreadySince ?? now
    this.#unreadySince = found && since
    if (!found || (found.isTemporary && now - since < toleratedOutageMs)) return undefined
    return new CniFailure('unavailable', found.reason)
  }

  async #handleAdd(
    request: CniAddRequest,
    call: RawCniCall,
    caller: PluginConnection,
  ): Promise<unknown> {
    const key = attachmentKey(request.attachment)
    const mine: PendingAdd = {
      uptimeMs: timestampOfCall(call).uptimeMs,
      mayProceed: false,
      isCancelled: false,
      cancellation: Promise.withResolvers(),
    }
    const all = this.#pendingAdds.get(key) ?? new Set()
    this.#pendingAdds.set(key, all.add(mine))
    try {
      // Execute the DELs queued on disk first. One of them may be for this container, and the runtime issued it before
      // this ADD.
      const waiting = await this.#delQueue.drain()
      if (waiting.has(key))
        return await caller.sendResponse(failureResponse(pendingDelFailure, call))
      mine.mayProceed = true
      return await this.#attachmentQueue.runFor(key, () =>
        this.#addUnderLock(request, call, { caller, mine, key }),
      )
    } finally {
      all.delete(mine)
      if (all.size === 0) this.#pendingAdds.delete(key)
    }
  }

  async #addUnderLock(
    request: CniAddRequest,
    call: RawCniCall,
    { caller, mine, key }: { caller: PluginConnection; mine: PendingAdd; key: string },
  ): Promise<void> {
    if (this.#hasPluginStoppedWaiting(caller, timestampOfCall(call)) || mine.isCancelled) return
    this.#pendingRollbacks.delete(key)
    const former = this.#leasesOf(request.attachment)
    // If the existing leases belong to another network namespace, this is a new container that reuses an id. The old
    // container's DEL never arrived, so release its leases first.
    const isReusedId = former.some(({ witness }) =>
      areDifferentNamespaces(witness, request.witness),
    )
    const granted =
      isReusedId && !(await this.#release(request.attachment))
        ? failureResponse(pendingDelFailure, call)
        : await this.#allocate(request, isReusedId ? former : [], call)
    const refused =
      granted.exitCode === 0 && (await this.#deps.startGate?.(this.#leasesOf(request.attachment)))
    const answer = refused ? failureResponse(new CniFailure('tryLater', refused), call) : granted
    const isDelivered =
      !mine.isCancelled &&
      (await Promise.race([caller.sendResponse(answer), mine.cancellation.promise]))
    // Roll back only leases that this ADD created. Existing leases belong to an earlier ADD, whose container uses them.
    const hasCreatedLeases = former.length === 0 || isReusedId
    if (granted.exitCode === 0 && hasCreatedLeases && (refused || !isDelivered))
      await this.#rollBackAdd(key, request.attachment)
  }

  /** Allocates the leases for an ADD. Reuses the addresses of the `former` leases where possible. */
  async #allocate(
    request: CniAddRequest,
    former: readonly Lease[],
    call: RawCniCall,
  ): Promise<PluginResponse> {
    const { id } = request.attachment
    const isolates = this.#deps.startGate !== undefined
    const described = request.isPodman ? await withPodmanLabels(request, { id, isolates }) : request
    if (described instanceof CniFailure) return failureResponse(described, call)
    const { attachment, name, naming, workload, witness, mac, conf } = described
    const subnets = this.#deps.agentControl.view().ipam.subnets.map(({ prefix }) => prefix)
    const wrong = checkPrefixLengths(request.requested, subnets)
    if (wrong) return failureResponse(wrong, call)
    const requested = request.requested.map(({ address }) => address)
    const reusedAddresses = former
      .filter(({ subnet }) => subnets.some(({ text }) => text === subnet.text))
      .map(({ address }) => address)
      .filter(({ family }) => !requested.some((each) => each.family === family))
    const addresses = [...requested, ...reusedAddresses]
    const result = await this.#deps.agentControl.command({
      type: 'allocate',
      request: { attachment, name, naming, workload, addresses, families: 'served', witness, mac },
    })
    if (!result.ok) return failureResponse(toCniFailure(result), call)
    const { leases = [] } = result
    return {
      exitCode: 0,
      text: formatCniAddResult(leases, conf, this.#deps.dns?.settingsFor(leases)),
    }
  }

  async #rollBackAdd(key: string, attachment: ContainerAttachment): Promise<void> {
    this.#pendingRollbacks.set(key, attachment)
    if (await this.#release(attachment)) this.#pendingRollbacks.delete(key)
  }

  async #handleDel(
    request: CniDelRequest,
    call: RawCniCall,
    caller: PluginConnection,
  ): Promise<void> {
    const { attachment } = request
    const key = attachmentKey(attachment)
    const moment = timestampOfCall(call)
    this.#cancelAddsUntil(key, moment.uptimeMs)
    const isReleased = await this.#attachmentQueue.runFor(key, async () => {
      // Skip a stale DEL: the plugin process that sent it has stopped waiting, and the runtime has since recreated the
      // container. Executing it would release the new container's leases.
      if (
        this.#hasPluginStoppedWaiting(caller, moment) &&
        this.#hasLeaseNewerThanCall(attachment, moment)
      )
        return true
      return this.#releaseLeasesForDel(request)
    })
    // Respond only on success, because an error response would block the container's removal. If the plugin gets no
    // response, it queues the DEL for later.
    if (isReleased) await caller.sendResponse(emptySuccessResponse)
  }

  /**
   * Executes a DEL that the plugin queued on disk. Resolves with the container interface's `attachmentKey` if the DEL
   * must be retried later, and otherwise with undefined.
   */
  async #runQueuedDel(body: Buffer): Promise<string | undefined> {
    const call = parseRawCniCall(body)
    const request = call && parseRequest(call)
    if (!call || !request || request instanceof CniFailure || request.type !== 'del')
      return undefined
    const { attachment } = request
    const key = attachmentKey(attachment)
    const moment = timestampOfCall(call)
    // Cancel the ADDs that started before this DEL. Subtract 1 to spare an ADD that started in the same millisecond,
    // which counts as coming after the DEL.
    this.#cancelAddsUntil(key, moment.uptimeMs - 1)
    const ready = [...(this.#pendingAdds.get(key) ?? [])].filter(({ mayProceed }) => mayProceed)
    // Drop the DEL if a later ADD for the same container is in progress, because that ADD now owns the leases.
    if (ready.some(({ uptimeMs }) => uptimeMs >= moment.uptimeMs)) return undefined
    return this.#attachmentQueue.runFor(key, async () => {
      const isOver =
        this.#hasLeaseNewerThanCall(attachment, moment) ||
        (await this.#releaseLeasesForDel(request))
      return isOver ? undefined : key
    })
  }

  /**
   * Cancels the ADD calls that started at or before `uptimeMs`, including those that are only waiting for the plugin's
   * acknowledgement.
   */
  #cancelAddsUntil(key: string, uptimeMs: number): void {
    for (const adding of this.#pendingAdds.get(key) ?? []) {
      if (adding.uptimeMs > uptimeMs) continue
      adding.isCancelled = true
      adding.cancellation.resolve(false)
    }
  }

  #handleCheck(request: CniCheckRequest, call: RawCniCall): PluginResponse {
    const view = this.#deps.agentControl.view()
    if (areLeasesUnreadable(view)) return emptySuccessResponse
    const leases = view.ipam.of(request.attachment)
    return responseFor(
      checkAddressesStillOwned(leases, view) ??
        checkAgainstPrevResult(leases, request.prevResultAddresses),
      call,
    )
  }

  async #handleGc(request: CniGcRequest, call: UptimeTimestamp): Promise<void> {
    const now = this.#deps.now()
    const leases = leasesToGarbageCollect(
      request,
      this.#deps.agentControl.view().ipam.leases(),
      call,
      now,
    )
    const answers = await this.#deps.containers.inspect(
      leases.map(({ address, witness: { path, inode } }) => ({ address, path, inode })),
    )
    await Promise.all(
      leases.map(async (lease, at) => {
        const key = attachmentKey(lease.attachment)
        // Keep the lease of a live container even though the GC call did not list it. The container may belong to
        // another runtime that uses the same network.
        const life = answers[at]?.life
        const isThere = life === 'alive' || life === 'elsewhere'
        if ((isThere && lease.witness.bootId === now.bootId) || this.#pendingAdds.has(key)) return
        await this.#attachmentQueue.runFor(key, async () => {
          const isSame = this.#leasesOf(lease.attachment).some(
            ({ address, sinceMs }) =>
              address.text === lease.address.text && sinceMs === lease.sinceMs,
          )
          if (isSame) await this.#release(lease.attachment)
        })
      }),
    )
  }

  /**
   * True if the plugin has stopped waiting for a reply. The call's age is checked too, because an agent that was
   * suspended may not have noticed the closed connection yet.
   */
  #hasPluginStoppedWaiting(caller: PluginConnection, { uptimeMs }: UptimeTimestamp): boolean {
    return caller.isGone || this.#deps.now().uptimeMs - uptimeMs > pluginTimeoutMs
  }

  #leasesOf(attachment: ContainerAttachment): readonly Lease[] {
    return this.#deps.agentControl.view().ipam.of(attachment)
  }

  #hasLeaseNewerThanCall(attachment: ContainerAttachment, call: UptimeTimestamp): boolean {
    const now = this.#deps.now()
    return this.#leasesOf(attachment).some((lease) => isLeaseNewerThanCniCall(lease, call, now))
  }

  /**
   * Handles a CNI DEL by releasing the leases of the container's interface, and any placeholder leases on its
   * addresses.
   *
   * A placeholder lease reserves an address that an unknown container is using. The agent creates placeholders after
   * it has lost its state.
   */
  async #releaseLeasesForDel({ attachment, prevResultAddresses }: CniDelRequest): Promise<boolean> {
    const { ipam } = this.#deps.agentControl.view()
    const found = prevResultAddresses
      .flatMap((address) => ipam.at(address) ?? [])
      .filter(isPlaceholderLease)
    const all = [attachment, ...found.map((lease) => lease.attachment)]
    const answers = await Promise.all(all.map((each) => this.#release(each)))
    return answers.every((isReleased) => isReleased)
  }

  async #release(attachment: ContainerAttachment): Promise<boolean> {
    const { ok } = await this.#deps.agentControl.command({
      type: 'release',
      attachment,
      address: undefined,
    })
    return ok
  }
}

const pluginTimeoutMs = 2_000

/**
 * How long a temporary problem may last before CNI STATUS fails. The `starling-ipam` plugin allows an unresponsive
 * agent the same time.
 */
const toleratedOutageMs = 60_000

const pendingDelFailure = new CniFailure(
  'tryLater',
  'an earlier DEL of this container and interface is not finished: the agent waits for its disk',
)

const failureResponse = (failure: CniFailure, call: RawCniCall): PluginResponse => ({
  exitCode: 1,
  text: formatCniFailure(failure, cniVersionForResponse(call.config)),
})

const responseFor = (failure: CniFailure | undefined, call: RawCniCall): PluginResponse =>
  failure ? failureResponse(failure, call) : emptySuccessResponse
