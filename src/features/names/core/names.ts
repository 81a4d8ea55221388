/** Publishes the names of this host's containers, and looks up those of the cluster. */

import type { FeatureEvent } from '../../../core/event.ts'
import type { Base, FeaturePart } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import { type Pool, subnetAt, subnetIndex } from '../../../core/ip/pool.ts'
import { holds } from '../../../core/ip/prefix.ts'
import { isGone } from '../../../core/liveness/observations.ts'
import { PacedField } from '../../../core/records/paced-field.ts'
import {
  type ExtensionValue,
  extensionOf,
  type NodeId,
  recordIn,
} from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { Context } from '../../../core/step/context.ts'
import type { Millis } from '../../../core/step/rng.ts'
import type { NameQuery, NamesView, NameView } from '../../offers.ts'
import { Directory } from './directory.ts'
import { addressesOn, containerOn, hasName, linesOf, linesWith, namesField } from './name-list.ts'
import { Redirect } from './redirect.ts'

const spacingMsMin = 1_000
/** Limits on what the cluster sends per second if every host changes names all the time. */
const perSecond = { records: 50, bytes: 300_000 }
/** Limits what one lookup costs. */
const containersMax = 128

export const createPart = (context: Context, base: Base): FeaturePart => new Names(context, base)

class Names implements FeaturePart, NamesView {
  readonly view = { names: this }
  readonly #context: Context
  readonly #world: Base
  readonly #redirect: Redirect
  readonly #list: PacedField
  readonly #directory = new Directory()
  /** Caches the holders by the numbers of their subnets. */
  readonly #holders = { 4: new Map<bigint, NodeId>(), 6: new Map<bigint, NodeId>() }
  #revision = 0
  #leasesRevision = -1
  #containers = { named: 0, leftOut: 0 }
  /** The rest of the last record left no room for its names. */
  #isCrowdedOut = false

  constructor(context: Context, world: Base) {
    this.#context = context
    this.#world = world
    this.#redirect = new Redirect(context, world.kernel)
    this.#list = new PacedField(context, world.cluster.records, {
      field: namesField,
      spacingMs: () => this.#spacingMs,
    })
  }

  get revision(): number {
    return this.#revision
  }

  get lacksRedirect(): boolean {
    return this.#redirect.isMissing
  }

  extension(): ExtensionValue | undefined {
    return this.#list.text === '' ? undefined : [namesField.name, this.#list.text]
  }

  handle(event: FeatureEvent): void {
    this.#redirect.handle(event)
  }

  changed({ node, after }: RecordChange): void {
    const list = extensionOf(recordIn(after), namesField) ?? ''
    this.touched()
    // This host answers from its leases, which may be newer and more.
    if (node !== this.#context.config.self) return this.#directory.update(node, list)
    this.#isCrowdedOut = list === '' && this.#list.text !== '' && recordIn(after) !== undefined
    this.#report()
  }

  touched(): void {
    this.#revision += 1
    for (const holders of Object.values(this.#holders)) holders.clear()
  }

  flush(): void {
    const { ipam } = this.#world
    if (ipam.revision === this.#leasesRevision) return
    this.#leasesRevision = ipam.revision
    this.touched()
    const lines = linesOf(ipam.view().leases())
    const { self } = this.#context.config
    const before = new Set(this.#directory.listOf(self).split('\n'))
    // Clients wait for a new name, so containers that end must not use up its turn.
    const urgency = lines.every((line) => before.has(line)) ? 'can-wait' : 'urgent'
    this.#directory.update(self, lines.join('\n'))
    this.#containers = { named: lines.length, leftOut: this.#list.set(lines, urgency) }
    this.#report()
  }

  resolve(asked: NameQuery, turn: number): Address[] {
    for (const name of scoped(asked)) {
      const ofService = asked.services?.answerFor(name, turn)?.addresses ?? []
      const found = ofService.length > 0 ? [...ofService] : this.#find(name, turn)
      if (found) return found
    }
    return []
  }

  hasBelow(asked: NameQuery): boolean {
    for (const name of scoped(asked)) {
      for (const place of this.#directory.placesOf(name)) {
        const list = this.#directory.at(place)
        if (!list || this.#isGone(list.node)) continue
        for (const line of linesWith(list.lines, `.${name}`))
          if (this.#routedTo(list.node, addressesOn(line)).length > 0) return true
      }
    }
    return false
  }

  nameOf(address: Address): string | undefined {
    const node = this.ownerOf(address)
    if (node === undefined || this.#isGone(node)) return undefined
    for (const line of linesWith(this.#directory.listOf(node), address.text)) {
      const { addresses, names } = containerOn(line)
      if (addresses.some(({ text }) => text === address.text)) return names[0]
    }
    return undefined
  }

  ownerOf(address: Address): NodeId | undefined {
    const pool = this.#context.config.pools.find(({ prefix }) => holds(prefix, address))
    return pool && this.#world.cluster.ownerOf(address, this.#holderOf(pool, address), this.#isGone)
  }

  *all(): Generator<NameView> {
    for (const { node, lines } of this.#directory.lists) {
      if (this.#isGone(node)) continue
      for (const container of lines.split('\n').map(containerOn)) {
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
    const places = this.#directory.placesOf(name)
    const found: Address[] = []
    let isKnown = false
    let containers = 0
    for (let at = 0; at < places.length; at += 1) {
      const list = this.#directory.at(places[(at + turn) % places.length] ?? 0)
      if (!list || (isKnown && this.#isGone(list.node))) continue
      for (const line of linesWith(list.lines, name)) {
        const isNamed = hasName(line, name)
        isKnown ||= isNamed
        if (this.#isGone(list.node)) break
        if (isNamed) found.push(...this.#routedTo(list.node, addressesOn(line)))
        containers += 1
        if (containers === containersMax) return found
      }
    }
    return isKnown ? found : undefined
  }

  #holderOf(pool: Pool, { family, value }: Address): NodeId | undefined {
    const index = subnetIndex(pool, value)
    const known = this.#holders[family].get(index)
    if (known) return known
    const holder = this.#world.cluster.holder(subnetAt(pool, index))?.origin
    if (holder) this.#holders[family].set(index, holder)
    return holder
  }

  /** A node can name only addresses whose packets go to it. */
  #routedTo(node: NodeId, addresses: readonly Address[]): Address[] {
    return addresses.filter((address) => this.ownerOf(address) === node)
  }

  /** Containers outlive their agent, so only the end of the host counts. */
  readonly #isGone = (node: NodeId): boolean => isGone(this.#world.liveness.of(node))

  get #spacingMs(): Millis {
    const seconds = Math.max(1 / perSecond.records, this.#list.text.length / perSecond.bytes)
    return Math.max(spacingMsMin, 1_000 * seconds * this.#world.cluster.records.size)
  }

  #report(): void {
    const { named, leftOut } = this.#containers
    const containers = this.#isCrowdedOut ? named : leftOut
    this.#context.report('names', containers > 0 && { code: 'names-left-out', containers })
  }
}

/** Returns the name in the asker's project, then in those around it. */
function scoped({ name, project }: NameQuery): string[] {
  if (project === '') return [name]
  const labels = project.split('.')
  return [...labels.map((_, skipped) => [name, ...labels.slice(skipped)].join('.')), name]
}
