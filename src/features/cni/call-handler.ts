/**
 * Executes the CNI plugin's calls.
 *
 * Calls for the same attachment run one at a time. A DEL that the plugin queued on disk runs before a later ADD, and an
 * ADD whose result never reaches the runtime is rolled back. So every lease is either known to its container or being
 * released.
 */

import { type Attachment, attachmentKey, isFound, type Lease } from '../../core/addresses/lease.ts'
import { isBlind, serviceProblem } from '../../core/addresses/readiness.ts'
import { unreachable } from '../../core/step/invariant.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Containers } from '../../ports/containers.ts'
import type { Operator } from '../../ports/operator.ts'
import type { DnsServer, StartGate } from '../offers.ts'
import type { Answer, Caller } from './caller.ts'
import { DelQueue } from './del-queue.ts'
import { withPodmanLabels } from './podman-labels.ts'
import { difference, lossAmong, resultText, unusedLeases, withDnsText } from './wire/answers.ts'
import { type Call, parseCall } from './wire/call.ts'
import { areDifferent, type CallTime, type HostTime, isNewer } from './wire/call-time.ts'
import { Failure, failureText, refusal } from './wire/failure.ts'
import { versionIn } from './wire/netconf.ts'
import {
  type AddRequest,
  type CheckRequest,
  callTimeOf,
  type DelRequest,
  type GcRequest,
  parseRequest,
} from './wire/request.ts'
import { wrongLength } from './wire/requested.ts'

const done: Answer = { exitCode: 0, text: '' }

interface Adding {
  readonly uptimeMs: number
  /** True once the DELs queued on disk have been executed, so that this ADD may proceed. */
  isReady: boolean
  isDeleted: boolean
  /** Resolves when a later DEL arrives. */
  readonly deleted: PromiseWithResolvers<false>
}

export interface CallHandlerHost {
  readonly operator: Operator
  readonly containers: Containers
  readonly dns?: Pick<DnsServer, 'settingsFor'> | undefined
  readonly startGate?: StartGate | undefined
  readonly clock: Clock
  readonly now: () => HostTime
  /** The directory in which the plugin stores DELs that no agent answered. */
  readonly queue: string
}

export class CallHandler {
  readonly #host: CallHandlerHost
  readonly #queue: DelQueue
  readonly #turns = new KeyedTurns()
  /** The ADDs in progress, by attachment key. */
  readonly #adding = new Map<string, Set<Adding>>()
  /** The time since which the agent has been unable to serve containers. */
  #unservedSince: Millis | undefined
  /** The attachments of rolled-back ADDs whose leases still have to be released. */
  readonly #undone = new Map<string, Attachment>()

  constructor(host: CallHandlerHost) {
    this.#host = host
    this.#queue = new DelQueue(host.queue, (body) => this.#late(body))
  }

  /** Retries pending rollbacks and executes the queued DELs. Rejects if the queue directory cannot be read. */
  async sweep(): Promise<void> {
    this.#statusFailure()
    for (const [key, attachment] of this.#undone) {
      if (this.#adding.has(key)) continue
      await this.#turns.take(key, async () => {
        if (this.#undone.has(key)) await this.#undo(key, attachment)
      })
    }
    await this.#queue.drain()
  }

  /** Handles one call. If no response is sent, the plugin behaves as if no agent were running. */
  async serve(body: Uint8Array, caller: Caller): Promise<unknown> {
    const call = parseCall(body)
    if (!call) return
    const request = parseRequest(call)
    if (request instanceof Failure) return caller.answer(failed(request, call))
    switch (request.type) {
      case 'add':
        return this.#add(request, call, caller)
      case 'dns': {
        const ours = this.#host.dns?.settingsFor(this.#held(request.attachment))
        return caller.answer({ exitCode: 0, text: withDnsText(request.result, ours) })
      }
      case 'del':
        return this.#del(request, call, caller)
      case 'check':
        return caller.answer(this.#check(request, call))
      case 'gc':
        await this.#gc(request, callTimeOf(call))
        return caller.answer(done)
      case 'status':
        return caller.answer(answerOf(this.#statusFailure(), call))
      default:
        return unreachable(request)
    }
  }

  /**
   * Returns the failure that STATUS should report, if any. A temporary problem is reported only once it has lasted
   * `lastingMs`.
   */
  #statusFailure(): Failure | undefined {
    const found = serviceProblem(this.#host.operator.view())
    const now = this.#host.clock.now()
    const since = this.#unservedSince ?? now
    this.#unservedSince = found && since
    if (!found || (found.isTemporary && now - since < lastingMs)) return undefined
    return new Failure('unavailable', found.reason)
  }

  async #add(request: AddRequest, call: Call, caller: Caller): Promise<unknown> {
    const key = attachmentKey(request.attachment)
    const mine: Adding = {
      uptimeMs: callTimeOf(call).uptimeMs,
      isReady: false,
      isDeleted: false,
      deleted: Promise.withResolvers(),
    }
    const all = this.#adding.get(key) ?? new Set()
    this.#adding.set(key, all.add(mine))
    try {
      // A stored DEL of this container must be executed before its ADD, as the runtime intended.
      const waiting = await this.#queue.drain()
      if (waiting.has(key)) return await caller.answer(failed(unfinished, call))
      mine.isReady = true
      return await this.#turns.take(key, () =>
        this.#addInTurn(request, call, { caller, mine, key }),
      )
    } finally {
      all.delete(mine)
      if (all.size === 0) this.#adding.delete(key)
    }
  }

  async #addInTurn(
    request: AddRequest,
    call: Call,
    { caller, mine, key }: { caller: Caller; mine: Adding; key: string },
  ): Promise<void> {
    if (this.#isGivenUp(caller, callTimeOf(call)) || mine.isDeleted) return
    this.#undone.delete(key)
    const former = this.#held(request.attachment)
    // Detect a new container that reuses the id of a container for which no DEL ever arrived.
    const isAnother = former.some(({ witness }) => areDifferent(witness, request.witness))
    const granted =
      isAnother && !(await this.#release(request.attachment))
        ? failed(unfinished, call)
        : await this.#allocate(request, isAnother ? former : [], call)
    const refused =
      granted.exitCode === 0 && (await this.#host.startGate?.(this.#held(request.attachment)))
    const answer = refused ? failed(new Failure('tryLater', refused), call) : granted
    const isDelivered =
      !mine.isDeleted && (await Promise.race([caller.answer(answer), mine.deleted.promise]))
    // Roll back only leases that this ADD created. Existing leases belong to an earlier ADD, whose container uses them.
    const isMine = former.length === 0 || isAnother
    if (granted.exitCode === 0 && isMine && (refused || !isDelivered))
      await this.#undo(key, request.attachment)
  }

  /** Allocates the leases for an ADD. Reuses the addresses of the `former` leases where possible. */
  async #allocate(request: AddRequest, former: readonly Lease[], call: Call): Promise<Answer> {
    const { id } = request.attachment
    const isolates = this.#host.startGate !== undefined
    const described = request.isPodman ? await withPodmanLabels(request, { id, isolates }) : request
    if (described instanceof Failure) return failed(described, call)
    const { attachment, name, naming, workload, witness, mac, conf } = described
    const subnets = this.#host.operator.view().ipam.subnets.map(({ prefix }) => prefix)
    const wrong = wrongLength(request.asked, subnets)
    if (wrong) return failed(wrong, call)
    const asked = request.asked.map(({ address }) => address)
    const again = former
      .filter(({ subnet }) => subnets.some(({ text }) => text === subnet.text))
      .map(({ address }) => address)
      .filter(({ family }) => !asked.some((each) => each.family === family))
    const addresses = [...asked, ...again]
    const result = await this.#host.operator.command({
      type: 'allocate',
      request: { attachment, name, naming, workload, addresses, families: 'served', witness, mac },
    })
    if (!result.ok) return failed(refusal(result), call)
    const { leases = [] } = result
    return { exitCode: 0, text: resultText(leases, conf, this.#host.dns?.settingsFor(leases)) }
  }

  async #undo(key: string, attachment: Attachment): Promise<void> {
    this.#undone.set(key, attachment)
    if (await this.#release(attachment)) this.#undone.delete(key)
  }

  async #del(request: DelRequest, call: Call, caller: Caller): Promise<void> {
    const { attachment } = request
    const key = attachmentKey(attachment)
    const moment = callTimeOf(call)
    this.#deliveredUntil(key, moment.uptimeMs)
    const isReleased = await this.#turns.take(key, async () => {
      // Skip a stale DEL: the plugin has timed out, and the runtime has recreated the container since.
      if (this.#isGivenUp(caller, moment) && this.#isNewer(attachment, moment)) return true
      return this.#end(request)
    })
    // If the release failed, send no response. The plugin then queues the DEL, so a full disk does not block the
    // container's removal.
    if (isReleased) await caller.answer(done)
  }

  /** Executes a stored DEL. Resolves with the attachment's key if it must be tried again later. */
  async #late(body: Buffer): Promise<string | undefined> {
    const call = parseCall(body)
    const request = call && parseRequest(call)
    if (!call || !request || request instanceof Failure || request.type !== 'del') return undefined
    const { attachment } = request
    const key = attachmentKey(attachment)
    const moment = callTimeOf(call)
    // An ADD in the same millisecond counts as later than the queued DEL.
    this.#deliveredUntil(key, moment.uptimeMs - 1)
    const ready = [...(this.#adding.get(key) ?? [])].filter(({ isReady }) => isReady)
    // Drop the DEL if a later ADD is in progress. That keeps the ADD's leases, and avoids waiting for its plugin.
    if (ready.some(({ uptimeMs }) => uptimeMs >= moment.uptimeMs)) return undefined
    return this.#turns.take(key, async () => {
      const isOver = this.#isNewer(attachment, moment) || (await this.#end(request))
      return isOver ? undefined : key
    })
  }

  /** Cancels the ADDs that started at or before `uptimeMs`, without waiting for their plugins. */
  #deliveredUntil(key: string, uptimeMs: number): void {
    for (const adding of this.#adding.get(key) ?? []) {
      if (adding.uptimeMs > uptimeMs) continue
      adding.isDeleted = true
      adding.deleted.resolve(false)
    }
  }

  #check(request: CheckRequest, call: Call): Answer {
    const view = this.#host.operator.view()
    if (isBlind(view)) return done
    const leases = view.ipam.of(request.attachment)
    return answerOf(lossAmong(leases, view) ?? difference(leases, request.previous), call)
  }

  async #gc(request: GcRequest, call: CallTime): Promise<void> {
    const now = this.#host.now()
    const leases = unusedLeases(request, this.#host.operator.view().ipam.leases(), call, now)
    const answers = await this.#host.containers.inspect(
      leases.map(({ address, witness: { path, inode } }) => ({ address, path, inode })),
    )
    await Promise.all(
      leases.map(async (lease, at) => {
        const key = attachmentKey(lease.attachment)
        // Keep the lease of a live container: it may belong to another runtime that uses the same network.
        const life = answers[at]?.life
        const isThere = life === 'alive' || life === 'elsewhere'
        if ((isThere && lease.witness.bootId === now.bootId) || this.#adding.has(key)) return
        await this.#turns.take(key, async () => {
          const isSame = this.#held(lease.attachment).some(
            ({ address, sinceMs }) =>
              address.text === lease.address.text && sinceMs === lease.sinceMs,
          )
          if (isSame) await this.#release(lease.attachment)
        })
      }),
    )
  }

  /**
   * Whether the plugin has stopped waiting. Checks the call's age too, because an agent that was suspended reads old
   * calls before it sees that their connections are closed.
   */
  #isGivenUp(caller: Caller, { uptimeMs }: CallTime): boolean {
    return caller.isGone || this.#host.now().uptimeMs - uptimeMs > pluginMs
  }

  #held(attachment: Attachment): readonly Lease[] {
    return this.#host.operator.view().ipam.of(attachment)
  }

  #isNewer(attachment: Attachment, call: CallTime): boolean {
    const now = this.#host.now()
    return this.#held(attachment).some((lease) => isNewer(lease, call, now))
  }

  /**
   * Releases the attachment's leases. Also releases anonymous leases on the container's addresses, which an agent that
   * lost its state has rediscovered.
   */
  async #end({ attachment, previous }: DelRequest): Promise<boolean> {
    const { ipam } = this.#host.operator.view()
    const found = previous.flatMap((address) => ipam.at(address) ?? []).filter(isFound)
    const all = [attachment, ...found.map((lease) => lease.attachment)]
    const answers = await Promise.all(all.map((each) => this.#release(each)))
    return answers.every((isReleased) => isReleased)
  }

  async #release(attachment: Attachment): Promise<boolean> {
    const { ok } = await this.#host.operator.command({
      type: 'release',
      attachment,
      address: undefined,
    })
    return ok
  }
}

const pluginMs = 2_000

/** How long a temporary problem is tolerated. `starling-ipam` tolerates an unresponsive agent for the same time. */
const lastingMs = 60_000

const unfinished = new Failure(
  'tryLater',
  'an earlier DEL of this container and interface is not finished: the agent waits for its disk',
)

const failed = (failure: Failure, call: Call): Answer => ({
  exitCode: 1,
  text: failureText(failure, versionIn(call.config)),
})

const answerOf = (failure: Failure | undefined, call: Call): Answer =>
  failure ? failed(failure, call) : done

/** Runs tasks with the same key one after the other, in order. */
export class KeyedTurns {
  readonly #last = new Map<string, Promise<unknown>>()

  /** Starts `work` when all earlier tasks of the key have ended, even if they failed. */
  take<T>(key: string, work: () => Promise<T>): Promise<T> {
    const mine = (this.#last.get(key) ?? Promise.resolve()).then(work)
    const ended = mine
      .catch(() => undefined)
      .then(() => {
        if (this.#last.get(key) === ended) this.#last.delete(key)
      })
    this.#last.set(key, ended)
    return mine
  }
}
