/** Carries out the operator's commands and answers each once it is done. */

import type { Ipam } from '../addresses/ipam.ts'
import type { UnleasedAddressScanner } from '../addresses/unleased-address-scanner.ts'
import type { AdmissionControl } from '../admission/admission-control.ts'
import type { KeyRotation } from '../admission/key-rotation.ts'
import type { TrustStore } from '../admission/trust-store.ts'
import {
  formatPrefixOwner,
  isPrefixOnAcceptList,
  validateAnnouncedPrefix,
} from '../claims/announced-prefix.ts'
import type { ClusterState } from '../claims/cluster-state.ts'
import type { SubnetClaimant } from '../claims/subnet-claimant.ts'
import { describeRouteRefusal } from '../codes/refusal.ts'
import type { AntiEntropy } from '../gossip/anti-entropy.ts'
import type { ClusterHealthCollector } from '../gossip/cluster-health-collector.ts'
import type { ClusterJoiner } from '../gossip/cluster-joiner.ts'
import type { LeaveAnnouncer } from '../gossip/leave-announcer.ts'
import type { RecordPublisher } from '../gossip/record-publisher.ts'
import type { Dataplane } from '../host/dataplane.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { EvictionTracker } from '../liveness/eviction-tracker.ts'
import { isAgentOrHostDown } from '../liveness/failure-report-store.ts'
import type { LivenessTracker } from '../liveness/liveness-tracker.ts'
import type { ConnectedPeers } from '../records/connected-peers.ts'
import { shortenNodeName } from '../records/node-name.ts'
import type { OwnStateStore } from '../records/own-state-store.ts'
import { createTombstoneFor, isRecord, type NodeRecord } from '../records/record.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { unreachable } from '../step/invariant.ts'
import type { Timer } from '../step/timer.ts'
import { formatShortList } from '../text/format-list.ts'
import { type CommandResult, refusalResult, successResult } from '../vocabulary/effect.ts'
import type { AgentCommand } from '../vocabulary/event.ts'

const leaveTimeoutMs = 5_000

export interface CommandHandlerDeps {
  readonly cluster: ClusterState
  readonly peers: ConnectedPeers
  readonly trust: TrustStore
  readonly admission: AdmissionControl
  readonly rotation: KeyRotation
  readonly survey: ClusterHealthCollector
  readonly evictions: EvictionTracker
  readonly liveness: LivenessTracker
  readonly antiEntropy: AntiEntropy
  readonly publisher: RecordPublisher
  readonly leaveAnnouncer: LeaveAnnouncer
  readonly store: OwnStateStore
  readonly joiner: ClusterJoiner
  readonly claimant: SubnetClaimant
  readonly dataplane: Dataplane
  readonly ipam: Ipam
  readonly unleased: UnleasedAddressScanner
}

interface PendingCommand {
  readonly id: number
  readonly until: 'published' | 'settled'
  /** Builds the command's reply, once the condition in `until` is met or the wait times out. */
  readonly buildResult: () => CommandResult
}

export class CommandHandler {
  readonly #context: AgentContext
  readonly #deps: CommandHandlerDeps
  readonly #leaveTimer: Timer
  #pending: readonly PendingCommand[] = []

  constructor(context: AgentContext, deps: CommandHandlerDeps) {
    this.#context = context
    this.#deps = deps
    this.#leaveTimer = context.createTimer('leave', () => this.#stopAfterLeaveTimeout())
  }

  replyToPending(until: PendingCommand['until'], overrideResult?: CommandResult): void {
    const ready = this.#pending.filter((pending) => pending.until === until)
    if (ready.length === 0) return
    this.#pending = this.#pending.filter((pending) => pending.until !== until)
    for (const { id, buildResult } of ready)
      this.#replyOnceStored(id, overrideResult ?? buildResult())
  }

  /**
   * Replies to the commands that were waiting for kernel changes. If the node has left, stops the agent once its
   * cleanup is complete.
   */
  flush(): void {
    const { dataplane, leaveAnnouncer, store } = this.#deps
    const isLeaving = this.#context.phase === 'left'
    const isAwaited = this.#pending.length > 0 || isLeaving
    if (!isAwaited || !dataplane.isSettled || leaveAnnouncer.isAwaitingAck) return
    this.replyToPending('settled')
    if (isLeaving && dataplane.resources.isBridgeSettled && store.isStored) this.#stopAgent()
  }

  /**
   * Stops a leaving node whose kernel cleanup or disk write has not finished in time. Pending commands are answered
   * first.
   */
  #stopAfterLeaveTimeout(): void {
    for (const { id, buildResult } of this.#pending) this.#reply(id, buildResult())
    this.#pending = []
    this.#stopAgent()
  }

  #stopAgent(): void {
    this.#context.cancelTimers()
    this.#context.emit({ type: 'stop', exitCode: 0 })
  }

  execute(id: number, command: AgentCommand): void {
    const { joiner, ipam, dataplane, antiEntropy, claimant, unleased } = this.#deps
    if (this.#context.phase === 'left') return this.#reply(id, refusalAfterLeaving)
    switch (command.type) {
      case 'announce':
        return this.#replyOncePublished(id, this.#announce(command.prefix))
      case 'withdraw':
        return this.#replyOncePublished(id, this.#withdraw(command.prefix))
      case 'give-up':
        return this.#replyOncePublished(id, this.#freeSubnet(command.prefix))
      case 'evict':
        return this.#reply(id, this.#evict(command.node))
      case 'switch-key':
        this.#deps.rotation.switchTo(command.keyring)
        return this.#replyOnceKernelSettled(id, () =>
          successResult('the agent has the key of its file'),
        )
      case 'survey':
        return this.#deps.survey.requestReports(id)
      case 'leave':
        return this.#leave(id, command.force === true)
      case 'purge':
        this.#context.isPurged = true
        this.#context.reportProblems('purged', {
          code: 'purged',
          routes: dataplane.router.ownedCount,
        })
        dataplane.removeRoutes()
        return this.#replyOnceKernelSettled(id, () =>
          successResult("removed all of starling's routes; none is written until starling resync"),
        )
      case 'resync':
        this.#resync()
        return this.#replyOnceKernelSettled(id, () =>
          successResult('the kernel was read again, and routes are repaired'),
        )
      case 'claim':
        claimant.resume()
        return this.#reply(id, successResult('claims a subnet'))
      case 'probe':
        antiEntropy.probeDifferingPeers()
        return this.#reply(id, successResult('digests asked for'))
      case 'install': {
        const result = this.#deps.admission.installCredentials(command.credentials)
        this.#context.wake('claims', 'record')
        if (result.ok) joiner.restartJoinTimeout()
        return this.#replyOnceStored(id, result)
      }
      case 'allocate':
        return this.#grantOnceAddressesKnown(id, () => ipam.allocate(id, command.request))
      case 'release':
        return unleased.whenAddressesKnown(() =>
          ipam.release(id, command.attachment, command.address),
        )
      case 'describe':
        ipam.addLeaseDetails(command.attachment, command.address, command.details)
        return this.#reply(id, successResult('described'))
      case 'adopt':
        return this.#grantOnceAddressesKnown(id, () => ipam.rebuildLeases(id, command.held))
      default:
        return unreachable(command)
    }
  }

  #grantOnceAddressesKnown(id: number, grant: () => void): void {
    this.#deps.unleased.whenAddressesKnown((refusal) =>
      refusal ? this.#reply(id, refusal) : grant(),
    )
  }

  #reply(id: number, result: CommandResult): void {
    this.#context.emit({ type: 'reply', id, result })
  }

  /** Replies once the node's state is on disk, so that a crash cannot undo an acknowledged command. */
  #replyOnceStored(id: number, result: CommandResult): void {
    this.#deps.store.emitOnceStored({ type: 'reply', id, result })
  }

  #replyOnceKernelSettled(id: number, buildResult: PendingCommand['buildResult']): void {
    this.#context.isKernelAwaited = true
    this.#context.wake('leases')
    this.#deps.dataplane.wake()
    this.#pending = [...this.#pending, { id, until: 'settled', buildResult }]
  }

  #replyOncePublished(id: number, result: CommandResult): void {
    if (!result.ok) return this.#reply(id, result)
    this.#deps.store.markChanged()
    this.#context.wake('subnets')
    // This node cannot publish its record until it is ready. Do not make the command wait for that: reply as soon as
    // the command's change is on disk, and publish it later.
    if (!this.#context.isReady) return this.#replyOnceStored(id, result)
    this.#context.wake('record')
    this.#pending = [...this.#pending, { id, until: 'published', buildResult: () => result }]
  }

  #announce(prefix: Prefix): CommandResult {
    const { cluster, trust, publisher } = this.#deps
    const { config } = this.#context
    const fault = validateAnnouncedPrefix(prefix, config.self, config, cluster)
    if (fault) {
      const by = formatPrefixOwner(fault, (node) => cluster.records.record(node)?.name)
      return refusalResult(
        fault.why,
        `${prefix.text} is not announced: ${describeRouteRefusal(fault.why, by)}`,
      )
    }
    if (!trust.mayAnnounce(prefix)) {
      return refusalResult(
        'not-allowed',
        `this node's certificate does not allow ${prefix.text}: sign another one (starling admin admit ${config.self} --name ${config.name} --announce ${prefix.text}) and install it`,
      )
    }
    if (!publisher.own.announce(prefix)) {
      return refusalResult(
        'too-many-prefixes',
        'this node announces as many extra prefixes as a record holds: withdraw one first',
      )
    }
    return isPrefixOnAcceptList(prefix, config.accept)
      ? successResult(`announced ${prefix.text}`)
      : successResult(
          `announced ${prefix.text}; nodes refuse it unless their acceptPrefixes allows it`,
        )
  }

  #withdraw(prefix: Prefix): CommandResult {
    if (this.#deps.publisher.own.withdraw(prefix)) return successResult(`withdrew ${prefix.text}`)
    return this.#context.config.announce.some(({ text }) => text === prefix.text)
      ? refusalResult(
          'configured',
          `${prefix.text} is announced by the configuration: remove it there and restart the agent`,
        )
      : refusalResult(
          'not-announced',
          `${prefix.text} is not announced by this node: starling status lists what is`,
        )
  }

  /** Frees a subnet of this node. Refuses if any container still has an address in it. */
  #freeSubnet(prefix: Prefix): CommandResult {
    const { claimant, ipam } = this.#deps
    if (!claimant.claims.some((claim) => claim.prefix.text === prefix.text)) {
      return successResult(`${prefix.text} is not this node's`)
    }
    const leaseCount = ipam.countLeasesIn(prefix)
    if (leaseCount > 0) {
      return refusalResult(
        'leases-live',
        `containers hold ${leaseCount} addresses of ${prefix.text}: release them first`,
      )
    }
    claimant.withdrawClaim(prefix)
    return successResult(`gave up ${prefix.text}`)
  }

  #evict(node: string): CommandResult {
    const { cluster, peers, trust, evictions, liveness, rotation } = this.#deps
    const { self } = this.#context.config
    const { records } = cluster
    if (rotation.stopAwaitingAbsent(node))
      return successResult(
        `the change of the key no longer waits for ${node}, whose subnet was already free`,
      )
    const matches = findMatchingRecords(records.records(), node)
    const [victim] = matches
    const victimEntry = victim && records.get(victim.origin)
    if (!victimEntry || !isRecord(victimEntry)) {
      return refusalResult('unknown-node', `no node ${node}: starling peers lists the nodes`)
    }
    if (matches.length > 1) {
      // Put the nodes that are down first, because the error message shows only the first few matches.
      const choices = matches
        .map(({ origin, name }) => ({ origin, name, state: liveness.stateOf(origin) }))
        .sort((a, b) => Number(isAgentOrHostDown(b.state)) - Number(isAgentOrHostDown(a.state)))
        .map(({ origin, name, state }) => `${origin} (${name}, ${state})`)
      return refusalResult(
        'ambiguous-node',
        `${node} fits ${matches.length} nodes, so give the id of one: ${formatShortList(choices)}`,
      )
    }
    const { origin, name } = victimEntry.body
    if (origin === self)
      return refusalResult('is-self', 'a node does not evict itself: use starling leave')
    if (peers.has(origin)) {
      return refusalResult(
        'node-alive',
        `${name} is alive and connected: run starling leave on it, or lock it out with starling key rotate --without ${origin}`,
      )
    }
    const delayMs = evictions.timeLeftToRefuteMs(origin)
    // An automatic eviction may be under way, whose tombstone would prevail.
    rotation.stopAwaiting(origin)
    evictions.evict(
      createTombstoneFor(victimEntry, {
        reason: 'evicted',
        author: self,
        byOperator: true,
        ...trust.certificateField,
      }),
    )
    return successResult(
      delayMs > 0
        ? `${name} is evicted in ${Math.ceil(delayMs / 1000)} s, unless it answers first`
        : `evicted ${name}: its prefixes are free`,
    )
  }

  #leave(id: number, isForced: boolean): void {
    const { publisher, leaveAnnouncer, claimant, ipam, dataplane } = this.#deps
    const leaseCount = ipam.size
    if (leaseCount > 0 && !isForced) {
      return this.#reply(
        id,
        refusalResult(
          'leases-live',
          `containers hold ${leaseCount} addresses of this host's subnet, which others may get: stop them first (starling ip list), or starling leave --force`,
        ),
      )
    }
    this.#context.cancelTimers()
    leaveAnnouncer.begin(publisher.publishTombstone())
    claimant.clearClaims()
    ipam.releaseAll()
    this.#context.markUnmet('membership')
    dataplane.leave(leaseCount)
    this.#context.wake('leases', 'subnets', 'keeping')
    // Fail the commands that are waiting for this node's record to be published. A node that has left publishes no
    // more records.
    this.replyToPending('published', refusalAfterLeaving)
    this.#leaveTimer.dueIn(leaveTimeoutMs)
    const keepsKillSwitch = leaseCount > 0 && publisher.own.wireguard.isRequired
    this.#replyOnceKernelSettled(id, () => this.#buildLeaveReply({ keepsKillSwitch }))
  }

  /**
   * Builds the reply to `leave`. The reply warns if no peer has acknowledged the departure, or if routes may remain.
   */
  #buildLeaveReply({ keepsKillSwitch }: { readonly keepsKillSwitch: boolean }): CommandResult {
    const { cluster, leaveAnnouncer, dataplane } = this.#deps
    const { self } = this.#context.config
    const isUnconfirmed =
      !leaveAnnouncer.isAcknowledged && cluster.records.members.some((node) => node !== self)
    const routes = dataplane.isSettled
      ? 'routes removed'
      : 'routes may remain (starling down removes them)'
    const outcome = leaveAnnouncer.isAcknowledged
      ? `left the cluster: subnet freed, ${routes}`
      : isUnconfirmed
        ? `left, but no other node confirmed it: ${routes}`
        : `left the cluster, in which this node knows no other: ${routes}`
    const sentences = [`${outcome}; the agent ends`]
    if (isUnconfirmed)
      sentences.push(
        `If another host still lists this node, run starling evict ${self} there to free the subnet`,
      )
    if (keepsKillSwitch)
      sentences.push(
        'The kill switch stays for the remaining containers (docs/reference/firewall.md)',
      )
    return { ok: true, message: sentences.join('. '), ...(isUnconfirmed && { isUnconfirmed }) }
  }

  #resync(): void {
    const { dataplane } = this.#deps
    if (this.#context.phase === 'purged') {
      this.#context.isPurged = false
      this.#context.reportProblems('purged')
      if (this.#context.isInSync) dataplane.allowRemovals()
      else dataplane.suspendRemovals()
    }
    this.#context.note({ code: 'kernel-resync', reason: 'asked for' })
    dataplane.resync()
    dataplane.resyncFirewall()
  }
}

/**
 * Finds records by node id, name or next hop. An id match takes precedence, because a node could choose another node's
 * id as its name.
 */
function findMatchingRecords(records: readonly NodeRecord[], text: string): NodeRecord[] {
  const byId = records.filter(({ origin }) => origin === text)
  if (byId.length > 0) return byId
  return records.filter(
    ({ name, nextHops }) =>
      name === shortenNodeName(text) || nextHops.some((hop) => hop.text === text),
  )
}

const refusalAfterLeaving = {
  ok: false,
  code: 'left',
  message: 'this node has left the cluster: start the agent again to join',
} as const
