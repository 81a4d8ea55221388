/** Publishes the names of this host's containers, and looks up those of the cluster. */

import type { FeatureEvent } from '../../../core/event.ts'
import type { Base, FeaturePart } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { Pool } from '../../../core/ip/pool.ts'
import { holds, hostPrefix, prefix } from '../../../core/ip/prefix.ts'
import { isGone } from '../../../core/liveness/observations.ts'
import { type NodeId, recordIn, recordLimits } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { Context } from '../../../core/step/context.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { Timer } from '../../../core/step/timer.ts'
import type { AskedName, NamesView, NameView } from '../../../core/view.ts'
import { Directory } from './directory.ts'
import { containersIn, containersWith, linesOf, within } from './name-list.ts'
import { Redirect } from './redirect.ts'

/** A container's changes often come in several steps. */
const gatherMs = 10
/** This many changes are published at once. Later ones are spaced. */
const burst = 5
const spacingMsMin = 1_000
/** Limits on what the cluster sends per second if every host changes names all the time. */
const perSecond = { records: 50, bytes: 200_000 }
/** Limits what one lookup costs. */
const containersMax = 128

export const createPart = (context: Context, base: Base): FeaturePart => new Names(context, base)

class Names implements FeaturePart, NamesView {
  readonly view = { names: this }
  readonly #context: Context
  readonly #world: Base
  readonly #redirect: Redirect
  readonly #timer: Timer
  readonly #directory = new Directory()
  /** Caches the holders of subnets until the next revision. */
  readonly #holders = new Map<string, NodeId>()
  #revision = 0
  #leasesRevision = -1
  #list = ''
  #containers = { named: 0, listed: 0 }
  /** The rest of the last record left no room for its names. */
  #isCrowdedOut = false
  /** When the whole burst is available again. */
  #restedAt: Millis = Number.NEGATIVE_INFINITY

  constructor(context: Context, world: Base) {
    this.#context = context
    this.#world = world
    this.#redirect = new Redirect(context, world.kernel)
    this.#timer = context.timer('names', () => this.#publish())
  }

  get revision(): number {
    return this.#revision
  }

  get lacksRedirect(): boolean {
    return this.#redirect.isMissing
  }

  record(): { names?: string } {
    return this.#list === '' ? {} : { names: this.#list }
  }

  heard(event: FeatureEvent): void {
    this.#redirect.heard(event)
  }

  changed({ node, after }: RecordChange): void {
    const list = recordIn(after)?.names ?? ''
    this.touched()
    // This host answers from its leases, which may be newer and more.
    if (node !== this.#context.config.self) return this.#directory.update(node, list)
    this.#isCrowdedOut = list === '' && this.#list !== '' && recordIn(after) !== undefined
    this.#report()
  }

  touched(): void {
    this.#revision += 1
    this.#holders.clear()
  }

  flush(): void {
    const { ipam } = this.#world
    const { config, now, isReady } = this.#context
    if (ipam.revision === this.#leasesRevision) return
    this.#leasesRevision = ipam.revision
    this.touched()
    const lines = linesOf(ipam.view().leases())
    const listed = within(lines, recordLimits.namesBytes)
    this.#directory.update(config.self, lines.join('\n'))
    this.#containers = { named: lines.length, listed: listed.length }
    this.#report()
    const before = this.#list
    this.#list = listed.join('\n')
    if (this.#list === before || !isReady) return
    const allowedAt = this.#restedAt - (burst - 1) * this.#spacingMs
    this.#timer.dueBy(Math.max(now + gatherMs, allowedAt))
  }

  /** Asks for a new record, unless another change has taken the names along. */
  #publish(): void {
    const { config, now } = this.#context
    if ((this.#world.cluster.records.record(config.self)?.names ?? '') === this.#list) return
    this.#restedAt = Math.max(now, this.#restedAt) + this.#spacingMs
    this.#context.wake('record')
  }

  resolve(asked: AskedName, turn: number): Address[] {
    for (const name of scoped(asked)) {
      const found = this.#find(name, turn)
      if (found) return found
    }
    return []
  }

  hasBelow(asked: AskedName): boolean {
    for (const name of scoped(asked)) {
      for (const node of this.#directory.candidates(name)) {
        if (this.#isGone(node)) continue
        for (const { addresses } of containersWith(this.#listOf(node), `.${name}`))
          if (this.#routedTo(node, addresses).length > 0) return true
      }
    }
    return false
  }

  nameOf(address: Address): string | undefined {
    const node = this.ownerOf(address)
    if (node === undefined || this.#isGone(node)) return undefined
    for (const { addresses, names } of containersWith(this.#listOf(node), address.text)) {
      if (addresses.some(({ text }) => text === address.text)) return names[0]
    }
    return undefined
  }

  ownerOf(address: Address): NodeId | undefined {
    const { cluster } = this.#world
    const { self, pools } = this.#context.config
    const pool = pools.find((each) => holds(each.prefix, address))
    if (!pool) return undefined
    const holder = this.#holderOf(pool, address)
    if (cluster.keepers.isEmpty) return holder
    const isHolderGone = holder !== undefined && this.#isGone(holder)
    return cluster.keepers.keeper(hostPrefix(address), holder, self, isHolderGone) ?? holder
  }

  *all(): Generator<NameView> {
    for (const [node, list] of this.#directory.lists) {
      if (this.#isGone(node)) continue
      for (const container of containersIn(list)) {
        const addresses = this.#routedTo(node, container.addresses)
        if (addresses.length > 0) yield { ...container, addresses, node }
      }
    }
  }

  /**
   * Returns undefined if no node has the name. One on a host that is down gives no addresses, and still hides the same
   * name outside its project.
   */
  #find(name: string, turn: number): Address[] | undefined {
    const nodes = this.#directory.candidates(name)
    const found: Address[] = []
    let isKnown = false
    let containers = 0
    for (let at = 0; at < nodes.length; at += 1) {
      const node = nodes[(at + turn) % nodes.length]
      if (node === undefined || (isKnown && this.#isGone(node))) continue
      for (const { addresses, names } of containersWith(this.#listOf(node), name)) {
        isKnown ||= names.includes(name)
        if (this.#isGone(node)) break
        if (names.includes(name)) found.push(...this.#routedTo(node, addresses))
        containers += 1
        if (containers === containersMax) return found
      }
    }
    return isKnown ? found : undefined
  }

  #holderOf(pool: Pool, { family, value }: Address): NodeId | undefined {
    const subnet = prefix(family, value, pool.subnetLength)
    const known = this.#holders.get(subnet.text)
    if (known) return known
    const holder = this.#world.cluster.holder(subnet)?.origin
    if (holder) this.#holders.set(subnet.text, holder)
    return holder
  }

  /** A node can name only addresses whose packets go to it. */
  #routedTo(node: NodeId, addresses: readonly Address[]): Address[] {
    return addresses.filter((address) => this.ownerOf(address) === node)
  }

  #listOf(node: NodeId): string {
    return this.#directory.lists.get(node) ?? ''
  }

  /** Containers outlive their agent, so only the end of the host counts. */
  #isGone(node: NodeId): boolean {
    return isGone(this.#world.liveness.of(node))
  }

  get #spacingMs(): Millis {
    const seconds = Math.max(1 / perSecond.records, this.#list.length / perSecond.bytes)
    return Math.max(spacingMsMin, 1_000 * seconds * this.#world.cluster.records.size)
  }

  #report(): void {
    const { named, listed } = this.#containers
    const containers = this.#isCrowdedOut ? named : named - listed
    this.#context.report('names', containers > 0 && { code: 'names-left-out', containers })
  }
}

/** Returns the name in the asker's project, then in those around it. */
function scoped({ name, project }: AskedName): string[] {
  const labels = project === '' ? [] : project.split('.')
  return [...labels.map((_, skipped) => [name, ...labels.slice(skipped)].join('.')), name]
}
