/** The agent: turns each event into effects, which the shell performs. */

import { Ipam } from './addresses/ipam.ts'
import { KeptAddresses } from './addresses/kept.ts'
import { Leaks } from './addresses/leaks.ts'
import { Unleased } from './addresses/unleased.ts'
import { Admission } from './admission/admission.ts'
import { Trust } from './admission/trust.ts'
import { viewOf } from './agent-view.ts'
import { Claimant } from './claims/claimant.ts'
import { Cluster } from './claims/cluster.ts'
import { MemberReport } from './claims/members.ts'
import { Commands } from './commands.ts'
import type { CoreConfig } from './config.ts'
import type { Effect, Snapshot } from './effect.ts'
import type { Event } from './event.ts'
import { Comparison } from './gossip/comparison.ts'
import { Farewell } from './gossip/farewell.ts'
import { Identity } from './gossip/identity.ts'
import { Joining } from './gossip/joining.ts'
import { fullMeshMax, Overlay } from './gossip/overlay.ts'
import { Publisher } from './gossip/publisher.ts'
import { Hearing } from './gossip/receiver.ts'
import { Sponsor } from './gossip/sponsor.ts'
import { HostKernel } from './host/kernel.ts'
import { isSubnet } from './ip/pool.ts'
import type { Prefix } from './ip/prefix.ts'
import { overlaps } from './ip/prefix.ts'
import type { Uplink } from './kernel/uplink.ts'
import { Endings } from './liveness/endings.ts'
import { Inventory } from './liveness/inventory.ts'
import { LivenessJudge } from './liveness/liveness.ts'
import type { Names } from './names/names.ts'
import { NatDetection } from './paths/nat/nat-detection.ts'
import type { RecordContents } from './records/own-record.ts'
import { OwnRecord } from './records/own-record.ts'
import { OwnStore } from './records/own-state.ts'
import { Peers } from './records/peers.ts'
import type { Claim, Entry, NodeId } from './records/record.ts'
import { hasMoved, isRenamed, recordIn } from './records/record.ts'
import type { RecordChange, RecordMapLimits } from './records/record-map.ts'
import { RecordMap } from './records/record-map.ts'
import type { Deadline, Part } from './step/context.ts'
import { Context, parts } from './step/context.ts'
import { invariant, unreachable } from './step/invariant.ts'
import { Troubles } from './step/reported-problems.ts'
import type { Millis, Rng } from './step/rng.ts'
import type { AgentView } from './view.ts'

/** More than any step needs. Reaching it means that parts wake each other forever. */
const flushesMax = 100
/** Above the full mesh, members change in bursts. The overlay is computed once per burst. */
const overlayMs = 100
/** Containers come and go all the time in a large cluster, and each write stores all records. */
const namesRememberMs = 60_000
/** More records are stored less often, so that the disk's load does not grow with the cluster. */
const rememberedMax = 256

export interface AgentConfig extends CoreConfig {
  /** Given together with `dns`, so that its code is not loaded otherwise. */
  readonly Names?: typeof Names | undefined
}

/**
 * Connects the parts, each of which owns its state: assigns events to them, passes on their changes, and fixes the
 * order in which they run.
 */
export class Agent {
  readonly #context: Context
  readonly #records: RecordMap
  readonly #peers = new Peers()
  readonly #cluster: Cluster
  readonly #admission: Admission
  readonly #liveness: LivenessJudge
  readonly #endings: Endings
  readonly #members: MemberReport
  readonly #troubles: Troubles
  readonly #inventory: Inventory
  readonly #joining: Joining
  readonly #identity: Identity
  readonly #nat: NatDetection
  readonly #overlay: Overlay
  readonly #sponsor: Sponsor
  readonly #hearing: Hearing
  readonly #comparison: Comparison
  readonly #store: OwnStore
  readonly #publisher: Publisher
  readonly #farewell: Farewell
  readonly #claimant: Claimant
  readonly #kernel: HostKernel
  readonly #ipam: Ipam
  readonly #leaks: Leaks
  readonly #unleased: Unleased
  readonly #keeping: KeptAddresses
  readonly #names: Names | undefined
  readonly #commands: Commands
  readonly #view: AgentView

  constructor(config: AgentConfig, restored: Snapshot, rng: Rng, now: Millis) {
    const context = new Context(config, rng, now)
    const peers = this.#peers
    const trust = new Trust(config, restored.own)
    const own = new OwnRecord(config, trust, restored.own, now)
    const store = new OwnStore(context, restored.own, () => {
      const { gateways, detours } = this.#kernel
      return { ...own.state, gateways, ...(detours.length > 0 && { detours }) }
    })
    const records = new RecordMap(config.timing.tombstoneMs, limitsOf(config), (change) =>
      this.#changed(change),
    )
    const isEnding = (node: NodeId) => this.#endings.pending.has(node)
    const cluster = new Cluster(context, records, trust, peers, isEnding)
    const admission = new Admission(context, trust, { cluster, peers, own, store })
    const liveness = new LivenessJudge(context, {
      records,
      peers,
      own,
      ending: () => this.#endings.pending.keys(),
      reselect: (prefixes) => cluster.touch(prefixes),
      refuteAbsence: (by) => this.#publisher.refuteAbsence(by),
      unreachable: (node) => this.#nat.split(node),
    })
    const inventory = new Inventory(context, records)
    const endings = new Endings(context, { records, peers, trust, liveness, inventory })
    const members = new MemberReport(context, records, peers)
    const { tenure } = cluster
    const contents = { said: () => this.#settleSaid(), names: () => this.#names?.said ?? '' }
    const published = { records, trust, store, tenure, ...contents }
    const publisher = new Publisher(context, own, published)
    const farewell = new Farewell(context, peers)
    const troubles = new Troubles(context, (trouble) => !this.#joining.isFormerSeed(trouble))
    const joining = new Joining(context, { records, peers, troubles, inventory }, () =>
      this.#entered(),
    )
    const former = recordIn(restored.own.entry)
    const identity = new Identity(context, { own, publisher, joining, peers }, former)
    const locals = (pool: Prefix) => this.#kernel.router.locals.inside(pool)
    const claimed = former?.claims ?? []
    const claimant = new Claimant(context, { cluster, trust, store, inventory, locals }, claimed)
    const sponsor = new Sponsor(context, { records, peers, liveness, claimant })
    const overlay = new Overlay(context, records, peers, liveness)
    const spoken = { records, peers, admission, endings, liveness, members, identity, sponsor }
    const hearing = new Hearing(context, { ...spoken, farewell })
    const kernel = new HostKernel(context, { cluster, liveness, peers, own, store, claimant })
    const ipam = new Ipam(context, restored.leases)
    const leaks = new Leaks(context, ipam)
    const unleased = new Unleased(context, ipam)
    const keeping = new KeptAddresses(context, { cluster, ipam, claimant, kernel }, former)
    const compared = { records, peers, admission, hearing, joining, claimant, sponsor, overlay }
    const comparison = new Comparison(context, compared)
    const shared = { cluster, peers, admission, joining, publisher, claimant, kernel, ipam }
    this.#context = context
    this.#records = records
    this.#cluster = cluster
    this.#admission = admission
    this.#liveness = liveness
    this.#endings = endings
    this.#members = members
    this.#troubles = troubles
    this.#inventory = inventory
    this.#joining = joining
    this.#identity = identity
    this.#nat = new NatDetection(context, {
      ...{ records, peers, own, liveness },
      isOnNetwork: (address) => kernel.router.locals.isOnNetwork(address),
      isOwnAddress: (address) => kernel.router.host.has(address),
      moved: () => kernel.offerChanged(),
    })
    this.#overlay = overlay
    this.#sponsor = sponsor
    this.#hearing = hearing
    this.#comparison = comparison
    this.#store = store
    this.#publisher = publisher
    this.#farewell = farewell
    this.#claimant = claimant
    this.#kernel = kernel
    this.#ipam = ipam
    this.#leaks = leaks
    this.#unleased = unleased
    this.#keeping = keeping
    const names = config.Names && new config.Names(context, { cluster, liveness, ipam })
    this.#names = names
    const commanded = { ...shared, trust, endings, comparison, store, unleased, farewell }
    this.#commands = new Commands(context, { ...commanded, liveness })
    const viewed = {
      ...shared,
      liveness,
      comparison,
      leaks,
      keeping,
      names,
      said: () => this.#said,
    }
    this.#view = viewOf(context, viewed)
    this.#restore(restored)
  }

  /** Never throws, whatever the event. The effects must be performed in order. */
  step(event: Event, now: Millis): Effect[] {
    this.#context.now = now
    this.#dispatch(event)
    this.#flush()
    return this.#context.takeEffects()
  }

  nextDeadline(): { readonly at: Millis; readonly reason: string } {
    return this.#context.nextDeadline()
  }

  /**
   * True if the node is a member that its watchers can dial, so that nobody else needs to. False if another node
   * answers at its address, because that one may not know anybody yet.
   */
  hasMember(node: NodeId): boolean {
    const isDialable = (this.#records.record(node)?.addresses.length ?? 0) > 0
    return (
      isDialable && this.#liveness.sites.canDial(node) && this.#liveness.of(node) !== 'displaced'
    )
  }

  /** Returns the other member with this multiaddr. Undefined in a small cluster, which cannot flood a seed. */
  memberAt(address: string): NodeId | undefined {
    if (this.#records.size <= fullMeshMax) return undefined
    const isThere = (node: NodeId) => this.#records.record(node)?.addresses.includes(address)
    return this.#records.members.find(
      (node) => isThere(node) && node !== this.#context.config.self && this.hasMember(node),
    )
  }

  knows(node: NodeId): boolean {
    return this.#records.get(node) !== undefined
  }

  isListed(address: string): boolean {
    return this.#inventory.hasAddress(address)
  }

  /** True until this node knows the cluster. */
  get joins(): boolean {
    return !this.#context.isInSync
  }

  get certificate(): Uint8Array | undefined {
    return this.#admission.trust.certificate
  }

  /** Explains why a peer with this certificate is not admitted, or returns an empty text. */
  refusal(peer: NodeId, certificate: Uint8Array): string {
    return this.#admission.refusalOf(peer, certificate)
  }

  view(): AgentView {
    return this.#view
  }

  // Events and the parts that handle them

  #dispatch(event: Event): void {
    const context = this.#context
    context.from = undefined
    switch (event.type) {
      case 'started':
        return this.#start()
      case 'deadline':
        return this.#deadline()
      case 'command':
        return this.#commands.perform(event.id, event.command)
      case 'peer-connected':
        return this.#peerConnected(event.peer, event.address)
      case 'peer-disconnected':
        return this.#peerDisconnected(event.peer)
      case 'peer-overdue':
        return this.#liveness.overdue(event.peer)
      case 'starved':
        this.#comparison.starved()
        this.#liveness.starved()
        return this.#kernel.prober.overrun()
      case 'peer-probed':
        if (event.peer === context.config.self) return this.#identity.looked(event.answer)
        this.#kernel.prober.dialled(event.peer, event.answer)
        return this.#liveness.probed(event.peer, event.answer)
      case 'dialled-back':
        return this.#nat.dialBacks.answered(event)
      case 'peer-refused':
        return this.#admission.peerRefused(event)
      case 'neighbours-heard':
        return this.#joining.neighboursHeard(event.neighbours)
      case 'hosts-listed':
        return this.#joining.hostsListed(event.hosts)
      case 'self-met':
        return this.#identity.met(event.address)
      case 'seeds-are-self':
        return this.#joining.seedsAreSelf()
      case 'gossip-received':
        context.from = event.from
        this.#liveness.heard(event.from)
        return this.#hearing.gossip(event)
      case 'sync-received':
        context.from = event.peer
        this.#liveness.heard(event.peer)
        if (event.message.type === 'nat') return this.#nat.heard(event.peer, event.message)
        if (event.message.type === 'path')
          return this.#kernel.prober.heard(event.peer, event.message)
        return this.#comparison.heard(event.peer, event.message)
      case 'digest-heard':
        this.#liveness.heard(event.peer)
        return this.#comparison.digestHeard(event.peer, event.root)
      case 'kernel-dumped':
        return this.#kernelDumped(event)
      case 'kernel-unreadable':
      case 'kernel-changed':
      case 'kernel-overrun':
      case 'routes-applied':
      case 'next-hops-looked-up':
      case 'usage-looked-up':
      case 'reconciled':
      case 'firewall-changed':
      case 'resolvers-changed':
      case 'dns-clients-changed':
        return this.#kernel.heard(event)
      case 'probe-echoed':
        return this.#kernel.prober.echoed(event)
      case 'probes-blocked':
        return this.#kernel.prober.blocked(event.probes, event.error)
      case 'probes-overrun':
        return this.#kernel.prober.overrun()
      case 'uplink-located':
        return this.#uplinkLocated(event.uplink)
      case 'own-persisted':
        return this.#ownPersisted(event.error)
      case 'leases-persisted':
        return this.#ipam.persisted(event.error)
      case 'containers-looked-for':
        return this.#leaks.looked(event.answers)
      case 'addresses-probed':
        return this.#leaks.probed(event.silent)
      case 'bridge-scanned':
        return this.#unleased.scanned(event.scan)
      case 'trouble-reported':
        return this.#troubles.reported(event.trouble)
      default:
        return unreachable(event)
    }
  }

  #deadline(): void {
    this.#liveness.noticePause(this.nextDeadline().at)
    this.#cluster.timePassed()
    for (const deadline of this.#context.takeDue()) this.#perform(deadline)
  }

  #perform(deadline: Deadline): void {
    const context = this.#context
    switch (deadline) {
      case 'agreement':
        return this.#comparison.seekAgreement()
      case 'anti-entropy':
        return this.#comparison.compare()
      case 'doubts':
      case 'resources':
        return this.#kernel.look()
      case 'claim':
        return context.wake('claims')
      case 'contest':
        return this.#cluster.judge(this.#cluster.tenure.contested)
      case 'copies':
        return this.#identity.forgetCopies()
      case 'dial-back':
        return this.#nat.dialBacks.repeat()
      case 'doubted':
        return this.#liveness.judgeDoubted()
      case 'eviction':
        return this.#endings.endDue()
      case 'exclusions':
        return this.#kernel.exclude()
      case 'farewell':
        return this.#farewell.say()
      case 'identity':
        return this.#identity.lookAgain()
      case 'join':
        return this.#joining.timeout()
      case 'kernel':
        return this.#kernel.resync()
      case 'leaks':
      case 'search':
        return context.wake('leases')
      case 'leases':
        return this.#ipam.expire()
      case 'leave':
        return this.#commands.stopAnyway()
      case 'move':
        return this.#identity.completeMove()
      case 'names':
        return this.#names?.publish()
      case 'nat':
        return this.#nat.review()
      case 'overlay':
        this.#joining.membersChanged()
        return this.#overlay.draw()
      case 'own-state':
        return this.#store.expire()
      case 'paths':
        return context.wake('paths')
      case 'publish':
        this.#publisher.publish()
        return this.#commands.answer('published')
      case 'reclaim':
        return this.#endings.reclaim()
      case 'refute':
        return this.#liveness.refute()
      case 'relays':
        return this.#kernel.relays.review()
      case 'remember':
        return this.#remember()
      case 'seek':
        return this.#joining.seek()
      case 'sponsor':
        return this.#sponsor.flush()
      case 'tombstone':
        return this.#records.collect(context.now)
      case 'trust':
        return this.#admission.sweep()
      case 'twice':
        return this.#members.forgetTwins()
      case 'unsay':
        return this.#publisher.publishCalmly()
      case 'watch':
        return context.wake('liveness')
      case 'witness':
        return this.#publisher.bearWitness()
      default:
        return unreachable(deadline)
    }
  }

  // Changes and the parts that they affect

  #changed(change: RecordChange): void {
    const context = this.#context
    const { node, before, after, fences } = change
    const isOfNames = isRenamed(change)
    this.#cluster.changed(change)
    if (before?.body.kind === 'tombstone' || after?.body.kind === 'tombstone') {
      context.dueAt('tombstone', this.#records.nextExpiry())
    }
    if (node !== context.config.self || fences.length > 0) {
      const share = Math.max(1, this.#records.size / rememberedMax)
      const rememberMs = context.config.timing.rememberMs * share
      context.dueIn('remember', isOfNames ? namesRememberMs : rememberMs)
    }
    if (before === after) return
    this.#comparison.changed(isOfNames ? 'names' : 'more')
    this.#liveness.changed(change)
    this.#names?.changed(change)
    if (context.isDue('sponsor')) this.#sponsor.changed(change)
    if (isExcluding(before) || isExcluding(after)) context.wake('claims')
    this.#kernel.changed(change)
    if (node === context.config.self) return context.wake('subnets')
    if (this.#endings.pending.has(node)) this.#endings.answered(node)
    this.#members.changed(change)
    const isRestarted = before?.body.version.incarnation !== after?.body.version.incarnation
    if (isRestarted || hasMoved(change)) this.#nat.changed(change)
    this.#hearing.changed(change)
    const [was, is] = [before, after].map(addressesIn)
    if (is === undefined) this.#peers.forget(node)
    if (is !== undefined && was === undefined && this.#peers.has(node)) {
      this.#comparison.tellClocks()
    }
    if (was !== is) context.dueIn('overlay', this.#records.size <= fullMeshMax ? 0 : overlayMs)
  }

  /** Called once enough is known to claim, to publish and to remove routes that nobody announces. */
  #entered(): void {
    // Until now, earlier awards to other nodes were kept.
    this.#keeping.changed()
    this.#liveness.enteredSync()
    // The last message may have announced routes that the kernel already has, so they are judged before any are
    // removed.
    this.#judgeTouched()
    if (this.#context.phase === 'in-sync') this.#kernel.allowRemovals()
    else this.#kernel.removeRoutes()
  }

  #peerConnected(peer: NodeId, address: string): void {
    this.#liveness.connected(peer, address)
    this.#overlay.connected()
    this.#identity.connected()
    this.#joining.connected()
    this.#admission.peerAdmitted(peer, address)
    this.#context.note({ code: 'peer-connected', peer, address })
    // The offer goes first, because a newcomer chooses its subnet as soon as a comparison ends.
    this.#sponsor.connected(peer)
    this.#comparison.connected(peer)
    this.#nat.met(peer)
    this.#kernel.connected(peer)
    if (this.#publisher.own.uplink.nextHops.length === 0) this.#kernel.locateUplink()
  }

  #peerDisconnected(peer: NodeId): void {
    this.#liveness.disconnected(peer)
    this.#comparison.disconnected(peer)
    this.#hearing.disconnected(peer)
    this.#sponsor.disconnected(peer)
    this.#overlay.disconnected(peer)
    this.#nat.disconnected(peer)
    this.#context.note({ code: 'peer-disconnected', peer })
  }

  #uplinkLocated(uplink: Uplink): void {
    this.#publisher.relocate(uplink)
    this.#kernel.router.relocate(uplink.ifindex, this.#publisher.own.underlay)
    this.#kernel.look()
    this.#identity.located(uplink)
    this.#admission.judgeOpenness()
  }

  #kernelDumped(event: Extract<Event, { type: 'kernel-dumped' }>): void {
    const isFirst = !this.#context.isMet('kernel')
    this.#kernel.heard(event)
    if (isFirst) this.#unleased.start(this.#kernel.router.locals.served)
  }

  #ownPersisted(error: string): void {
    this.#store.persisted(error)
    if (error === '') this.#publisher.stored()
    this.#context.wake('claims', 'subnets')
    if (this.#context.phase === 'left') this.#kernel.look()
  }

  // The order in which parts run

  /** Runs each woken part once, however many changes it has. A part may wake those after it. */
  #flush(): void {
    let part = this.#context.takeWoken()
    for (let flushes = 0; part; flushes += 1) {
      invariant(flushes < flushesMax, 'the parts come to rest')
      this.#flushPart(part)
      part = this.#context.takeWoken()
    }
  }

  #flushPart(part: Part): void {
    switch (part) {
      case 'record':
        return this.#context.isReady ? this.#publisher.soon() : undefined
      case 'cluster':
        return this.#judgeTouched()
      case 'claims':
        return this.#reviewClaims()
      case 'liveness':
        this.#kernel.relays.reviewSoon()
        return this.#liveness.flush()
      case 'keeping':
        return this.#keeping.flush()
      case 'digest':
        return this.#comparison.flush()
      case 'subnets':
        return this.#serve()
      case 'leases':
        return this.#flushLeases()
      case 'kernel':
        return this.#kernel.flush()
      case 'host':
        return this.#flushHost()
      case 'paths':
        this.#kernel.relays.reviewSoon()
        return this.#kernel.prober.flush()
      case 'own-state':
        return this.#store.flush()
      default:
        return unreachable(part)
    }
  }

  #judgeTouched(): void {
    const { prefixes, isContested } = this.#cluster.flush()
    if (isContested) this.#publisher.witnessSoon()
    if (prefixes.length === 0) return
    this.#kernel.reselect(prefixes)
    this.#names?.touched()
    const { pools } = this.#context.config
    if (!prefixes.some((prefix) => pools.some((pool) => overlaps(pool.prefix, prefix)))) return
    const isConcerned = this.#claimant.isConcernedBy(prefixes)
    if (isConcerned) this.#context.wake('claims', 'subnets')
    if (isConcerned || this.#keeping.keepsIn(prefixes)) this.#keeping.changed()
  }

  /** Reviews this node's claims. They must be published first, so that their standing is known. */
  #reviewClaims(): void {
    if (this.#context.isReady && this.#publisher.isSettled) this.#claimant.review()
  }

  /** Passes on the subnets that certainly belong to this node. Only those get a gateway and grant addresses. */
  #serve(): void {
    const claimed = this.#identity.isYielding ? [] : this.#claimant.confirmed
    const subnets = claimed.map(({ prefix }) => prefix).filter((prefix) => this.#mayServe(prefix))
    const searched = this.#context.phase === 'left' ? [] : this.#unleased.subnets
    this.#kernel.serve({ subnets, searched })
    this.#ipam.serve(this.#kernel.mayLeak ? [] : subnets)
    this.#context.wake('leases')
  }

  /**
   * True if the claim is published and stored as confirmed. An eviction that is being refuted does not end that: only
   * another holder does.
   */
  #mayServe(prefix: Prefix): boolean {
    const { self } = this.#context.config
    const records = [this.#records.record(self), recordIn(this.#store.stored.entry)]
    const isThis = (claim: Claim) => claim.prefix.text === prefix.text
    const isConfirmed = records.every((record) =>
      record?.claims.some((claim) => isThis(claim) && claim.state === 'confirmed'),
    )
    const holder = this.#cluster.holder(prefix)
    return isConfirmed && (holder === undefined || holder.origin === self)
  }

  #flushLeases(): void {
    for (const prefix of this.#ipam.used) this.#claimant.use(prefix)
    this.#unleased.flush()
    this.#leaks.flush()
    this.#ipam.flush()
    this.#keeping.flush()
    this.#names?.flush()
  }

  #flushHost(): void {
    this.#kernel.flushHost()
    const isAwaited = this.#commands.isWaiting || this.#context.phase === 'left'
    if (!isAwaited || !this.#kernel.isSettled || this.#farewell.isUnanswered) return
    this.#commands.answer('settled')
    if (this.#context.phase === 'left' && this.#kernel.isBridgeSettled) this.#commands.stop()
  }

  /** The part of this node's record that other parts decide. */
  get #said(): RecordContents {
    return {
      claims: this.#claimant.claims,
      exclusions: this.#claimant.exclusions,
      witnessed: this.#cluster.tenure.witnessed,
      observed: this.#liveness.observed,
      ...this.#keeping.said,
    }
  }

  #settleSaid(): RecordContents {
    // The answer to an eviction already claims the subnets at their new fences, before another node takes them.
    this.#claimant.refence()
    this.#judgeTouched()
    this.#keeping.flush()
    return this.#said
  }

  #start(): void {
    const context = this.#context
    this.#store.changed()
    this.#admission.start()
    this.#kernel.start()
    this.#ipam.start()
    context.dueIn('overlay', 0)
    context.dueIn('anti-entropy', context.config.timing.antiEntropyMs)
    this.#identity.start()
    context.wake(...parts)
  }

  /** Restores what an earlier run knew, without publishing it. */
  #restore({ own, known }: Snapshot): void {
    const { config, now } = this.#context
    const { witnessed = [], observed = [] } = recordIn(own.entry) ?? {}
    const all = own.entry
      ? [...known, { entry: own.entry, remainMs: Number.POSITIVE_INFINITY }]
      : known
    for (const carried of all) {
      const { body } = carried.entry
      const isOwn = body.origin === config.self
      // Entries from a cluster of another name are ignored.
      if (body.cluster !== config.cluster) continue
      const isOwnRecord = isOwn && body.kind === 'record'
      if (!isOwnRecord && this.#admission.refuses(body, carried.remainMs)) continue
      if (!isOwn && !this.knows(body.origin) && !this.#records.hasRoom(body.kind)) continue
      this.#records.merge(carried, now)
    }
    this.#judgeTouched()
    this.#cluster.tenure.restored(witnessed, now)
    this.#liveness.restored(observed)
    this.#context.takeEffects()
  }

  /** This node's record is stored separately. Its tombstones are kept for their fences. */
  #remember(): void {
    const { config, now } = this.#context
    const known = this.#records
      .allCarried(now)
      .filter(({ entry: { body } }) => body.origin !== config.self || body.kind === 'tombstone')
    this.#context.emit({ type: 'persist-known', known })
  }
}

const limitsOf = ({ limits: { nodes }, pools }: CoreConfig): RecordMapLimits => ({
  nodes,
  remembered: 2 * nodes,
  isOurs: (prefix) => pools.some((pool) => isSubnet(pool, prefix)),
})

/** Returns the addresses for dialling the node. Undefined if it has ended. */
const addressesIn = (entry: Entry | undefined): string | undefined =>
  recordIn(entry)?.addresses.join()

/** True if the record affects which subnets other nodes choose. */
const isExcluding = (entry: Entry | undefined): boolean => {
  const { exclusions = [], kept = [] } = recordIn(entry) ?? {}
  return exclusions.length + kept.length > 0
}
