/** Keeps the container bridge up and gives it the gateway addresses of this node's confirmed subnets. */

import type { OwnStore } from '../cluster/own-state.ts'
import { recordIn } from '../cluster/record.ts'
import type { Context } from '../context.ts'
import { bitsOf } from '../ip/address.ts'
import { gatewayOf } from '../ip/pool.ts'
import type { Prefix } from '../ip/prefix.ts'
import type { Millis } from '../rng.ts'
import type { Host } from './networks.ts'
import { type BridgeAnswers, type Link, type LinkAddress, noAnswers } from './route.ts'

const retryMsMin = 250
const retryMsMax = 10_000
/** Time for another program that removed a port to attach it to another bridge. */
const strayMs = 1_000
/** Limits the list if the bridge with the old addresses never returns. */
const gatewaysMax = 16

export class Bridge {
  readonly #context: Context
  readonly #store: OwnStore
  readonly #host: Host
  #subnets: readonly Prefix[] = []
  #kept: readonly Prefix[] = []
  #answers = noAnswers
  /**
   * The addresses that the bridge was last told to answer for, as text. Undefined if an earlier run may have left some.
   */
  #answered: string | undefined
  #answering = ''
  /** As text. Empty if the bridge should answer for nobody. */
  #wantedAnswers = ''
  /** Addresses that this agent or an earlier run put on links. It never removes any others. */
  #gateways: readonly LinkAddress[]
  #underWay = false
  /** The bridge was configured, but the host has not been read since. */
  #unread = false
  /**
   * The link that this process configured. A bridge from another program or an earlier run may lack settings that are
   * not visible.
   */
  #taken = 0
  /** Ports that another program removed from the bridge, by interface index. */
  readonly #strays = new Map<number, string>()
  #straysDueAt: Millis = 0
  /** Ports that the configuration in progress will put back. */
  #returning: ReadonlyMap<number, string> = new Map()
  #retryMs = retryMsMin
  #retryAt: Millis = 0

  constructor(context: Context, store: OwnStore, host: Host) {
    const { gateways, entry } = store.stored
    const { kept = [], awarded = [] } = recordIn(entry) ?? {}
    this.#context = context
    this.#store = store
    this.#host = host
    this.#gateways = gateways
    this.#answered = kept.length + awarded.length > 0 ? undefined : ''
  }

  set subnets(subnets: readonly Prefix[]) {
    this.#subnets = subnets
  }

  /** Lost subnets whose addresses containers still use. Their gateway address stays on the bridge. */
  set kept(subnets: readonly Prefix[]) {
    this.#kept = subnets
  }

  set answers(answers: BridgeAnswers) {
    const { arp, neighbours } = answers
    this.#answers = answers
    this.#wantedAnswers =
      arp || neighbours.length > 0 ? `${arp} ${neighbours.map(({ text }) => text).join()}` : ''
  }

  /** The part that must survive a restart. */
  get gateways(): readonly LinkAddress[] {
    return this.#gateways
  }

  get settled(): boolean {
    return !this.#underWay && !this.#unread && this.#isRight()
  }

  /** Usually the port of a container, which has no network without the bridge. */
  portLeft({ ifindex, name }: { readonly ifindex: number; readonly name: string }): void {
    if (this.#strays.size === 0) this.#straysDueAt = this.#context.now + strayMs
    this.#strays.set(ifindex, name)
  }

  linkRemoved(ifindex: number): void {
    if (this.#strays.size > 0) this.#strays.delete(ifindex)
  }

  get #dueAt(): Millis {
    // Without a failure or a removed port, `flush` acts at once and there is nothing to wait for.
    if (this.#retryAt === 0 && this.#strays.size === 0) return Number.POSITIVE_INFINITY
    if (this.#underWay || this.#unread) return Number.POSITIVE_INFINITY
    if (this.#strays.size > 0) return Math.max(this.#straysDueAt, this.#retryAt)
    return this.#isRight() ? Number.POSITIVE_INFINITY : this.#retryAt
  }

  /** Must be called only once the host's links and addresses are known. */
  flush(): void {
    this.#setUp()
    this.#context.dueAt('bridge', this.#dueAt)
  }

  #setUp(): void {
    const { now, config } = this.#context
    // A link that goes down silently forgets the addresses that it answers for.
    if (this.#wantedAnswers !== '' && this.#link()?.up !== true) this.#answered = undefined
    if (this.#underWay || this.#unread || now < this.#retryAt) return
    // Without addresses there is no bridge to attach ports to.
    if (this.#wanted().length === 0) this.#strays.clear()
    const hasStrays = this.#strays.size > 0 && now >= this.#straysDueAt
    if (!hasStrays && this.#isRight()) return
    this.#underWay = true
    this.#returning = new Map(this.#strays)
    this.#strays.clear()
    const wanted = this.#wanted()
    const former = this.#gateways.filter((held) => !isAmong(wanted, held))
    const added = wanted.filter((gateway) => !isAmong(this.#gateways, gateway))
    if (added.length > 0) this.#holds([...this.#gateways, ...added].slice(-gatewaysMax))
    const addresses = wanted.map(({ address, length }) => ({ address, length }))
    this.#answering = this.#answersText()
    const answers = { ...this.#answers, afresh: this.#answered === undefined }
    // The addresses are stored first, so that a crash cannot forget them.
    const { bridge: name } = config
    this.#store.emitOnceStored({ type: 'configure-bridge', name, addresses, former, answers })
  }

  configured(error: string): void {
    const context = this.#context
    const { bridge: name } = context.config
    this.#underWay = false
    if (error) {
      for (const [ifindex, port] of this.#returning) this.#strays.set(ifindex, port)
      this.#backOff()
      return context.report('bridge', { code: 'bridge-failed', name, error })
    }
    context.report('bridge')
    this.#unread = true
    this.#answered = this.#answering
    if (!name) return
    const addresses = this.#wanted().map(({ address, length }) => `${address.text}/${length}`)
    context.note({ code: 'bridge-configured', name, addresses })
    const ports = [...this.#returning.values()]
    if (ports.length > 0) context.note({ code: 'ports-restored', name, ports })
  }

  read(): void {
    if (!this.#unread) {
      // The kernel does not report removed proxy entries, so they are set again from time to time.
      if (this.#answers.neighbours.length > 0) this.#answered = undefined
      return
    }
    this.#unread = false
    this.#taken = this.#link()?.ifindex ?? 0
    // If another program undoes the configuration at once, this agent retries more slowly.
    if (!this.#isRight()) return this.#backOff()
    const wanted = this.#wanted()
    if (this.#gateways.some((held) => !isAmong(wanted, held))) this.#holds(wanted)
    this.#retryMs = retryMsMin
    this.#retryAt = 0
  }

  #holds(gateways: readonly LinkAddress[]): void {
    this.#gateways = gateways
    this.#store.changed()
  }

  #backOff(): void {
    this.#retryAt = this.#context.now + this.#retryMs
    this.#retryMs = Math.min(this.#retryMs * 2, retryMsMax)
  }

  #wanted(): LinkAddress[] {
    const { bridge } = this.#context.config
    if (!bridge) return []
    const gateways = new Set(this.#subnets.map((subnet) => gatewayOf(subnet).text))
    const kept = this.#kept.filter((subnet) => !gateways.has(gatewayOf(subnet).text))
    return [
      ...this.#subnets.map((subnet) => ({ subnet, length: subnet.length })),
      ...kept.map((subnet) => ({ subnet, length: bitsOf(subnet.family) })),
    ].map(({ subnet, length }) => ({ link: bridge, address: gatewayOf(subnet), length }))
  }

  #answersText(): string {
    // A new bridge does not answer for anybody yet.
    return this.#wantedAnswers && `${this.#link()?.ifindex ?? ''} ${this.#wantedAnswers}`
  }

  #link(): Link | undefined {
    const { bridge } = this.#context.config
    return bridge ? this.#host.linkNamed(bridge) : undefined
  }

  #isRight(): boolean {
    const wanted = this.#wanted()
    const link = this.#link()
    if (wanted.length > 0 && (!link?.up || link.ifindex !== this.#taken)) return false
    if (this.#context.config.bridge && this.#answersText() !== this.#answered) return false
    let found = 0
    for (const { ifindex, address, length, owned } of this.#host.addresses()) {
      const held = { link: this.#host.link(ifindex)?.name ?? '', address, length }
      if (isAmong(wanted, held)) found += 1
      else if ((owned && ifindex === link?.ifindex) || isAmong(this.#gateways, held)) return false
    }
    return found === wanted.length
  }
}

const isAmong = (all: readonly LinkAddress[], one: LinkAddress): boolean =>
  all.some(
    ({ link, address, length }) =>
      link === one.link && address.text === one.address.text && length === one.length,
  )
