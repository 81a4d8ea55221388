/** Keeps starling's part of the host's firewall in line with the cluster. */

import type { Context } from '../context.ts'
import { outermost, type Prefix } from '../ip/prefix.ts'
import type { Millis } from '../rng.ts'
import type { FirewallAnswer, HostFirewall } from './route.ts'

/** Minimum time between two checks of the firewall, however often other programs change theirs. */
const spacingMs = 250
/** Minimum time between two updates that only follow other nodes, since a thousand may join at once. */
const followMs = 1_000
/** Some changes by other programs cause no notification. */
const recheckMs = 30_000
const retryMsMin = 1_000
const retryMsMax = 60_000

export interface FirewallSituation {
  /** `held`: change nothing yet. `gone`: remove everything of ours. */
  readonly mode: 'held' | 'active' | 'gone'
  readonly subnets: readonly Prefix[]
  readonly extras: readonly Prefix[]
  /** Increases whenever the result of `reachable` changes. */
  readonly revision: number
  /** Prefixes of other nodes that this node routes to. */
  reachable(): readonly Prefix[]
  /** Increases whenever the result of `tunnel` changes, except when the tunnel ends. */
  readonly tunnelRevision: number
  /** The senders whose packets may be unwrapped. Undefined if there is no tunnel. */
  tunnel(): HostFirewall['tunnel']
  /** True if the prefix overlaps a network that this host is on. */
  isLocal(prefix: Prefix): boolean
}

export class Firewall {
  readonly #context: Context
  #wanted: HostFirewall = nothing
  #text = ''
  /** The inputs that `#wanted` was computed from. */
  #own = ''
  #revision = 0
  #tunnelRevision = 0
  /** Other nodes may have changed what is wanted. */
  #isStale = false
  /** The firewall must be configured, but not before `#readyAt`. */
  #isDue = false
  #readyAt: Millis = 0
  #followAt: Millis = 0
  #recheckAt: Millis = Number.POSITIVE_INFINITY
  #underWay = false
  #isHeld = true
  #hasFailed = false
  /** True if only members can send packets into the tunnel. Undefined until the firewall was configured in this run. */
  guardsTunnel: boolean | undefined
  #isGuarding = false
  #retryMs = retryMsMin

  constructor(context: Context) {
    this.#context = context
    // Disabled parts are removed at the start and not checked again.
    if (!context.config.firewall) this.#text = wantedText(nothing)
  }

  /** Nothing is due or in progress, or it has failed. */
  get settled(): boolean {
    return !this.#underWay && (!(this.#isDue || this.#isStale) || this.#hasFailed)
  }

  get #dueAt(): Millis {
    if (this.#underWay || this.#isHeld) return Number.POSITIVE_INFINITY
    if (this.#isDue) return this.#readyAt
    return this.#isStale ? Math.min(this.#followAt, this.#recheckAt) : this.#recheckAt
  }

  changed(): void {
    if (Number.isFinite(this.#recheckAt)) this.#isDue = true
  }

  configured({ restored, failed }: FirewallAnswer): void {
    const context = this.#context
    this.#underWay = false
    this.#hasFailed = failed.length > 0
    if (this.#hasFailed) {
      this.#isDue = true
      this.#readyAt = context.now + this.#retryMs
      this.#retryMs = Math.min(this.#retryMs * 2, retryMsMax)
    } else this.#retryMs = retryMsMin
    for (const part of restored) context.note({ code: 'firewall-restored', part })
    const isUnguarded = failed.some(({ part }) => part === 'tunnel')
    this.guardsTunnel = this.#isGuarding ? !isUnguarded : undefined
    for (const part of ['masquerade', 'opening', 'tunnel'] as const) {
      const error = failed.find((each) => each.part === part)?.error
      if (error === undefined) context.report(`firewall/${part}`)
      else context.report(`firewall/${part}`, { code: 'firewall-failed', part, error })
    }
  }

  flush(situation: FirewallSituation): void {
    const { firewall, tunnel } = this.#context.config
    this.#isHeld = situation.mode === 'held' || !(firewall || tunnel)
    if (!this.#isHeld) this.#configure(situation)
    this.#context.dueAt('firewall', this.#dueAt)
  }

  #configure(situation: FirewallSituation): void {
    const { now } = this.#context
    this.#notice(situation)
    if (now < this.#dueAt) return
    const isRecheck = now >= this.#recheckAt
    if (this.#isStale || isRecheck) this.#renew(situation)
    if (!this.#isDue && !isRecheck) return
    this.#isDue = false
    this.#underWay = true
    this.#readyAt = now + spacingMs
    this.#followAt = now + followMs
    const { masquerade, opening, tunnel } = this.#wanted
    const isAny = masquerade !== undefined || opening !== undefined || tunnel !== undefined
    this.#recheckAt = isAny ? now + recheckMs : Number.POSITIVE_INFINITY
    this.#isGuarding = typeof tunnel === 'object'
    this.#context.emit({ type: 'configure-firewall', wanted: this.#wanted })
  }

  /** Changes for this host's own containers are applied without delay. */
  #notice(situation: FirewallSituation): void {
    const { mode, subnets, extras, revision, tunnelRevision } = situation
    if (tunnelRevision !== this.#tunnelRevision) {
      this.#tunnelRevision = tunnelRevision
      this.#isStale = true
    }
    if (this.#context.config.firewall?.masquerades && revision !== this.#revision) {
      this.#revision = revision
      this.#isStale = true
    }
    const own = mode === 'gone' ? mode : `${textOf(subnets)} ${textOf(extras)}`
    if (own === this.#own) return
    this.#own = own
    this.#renew(situation)
  }

  #renew(situation: FirewallSituation): void {
    this.#isStale = false
    const isGone = situation.mode === 'gone'
    const told = situation.tunnel()
    const tunnel = told === 'as it is' ? (this.#wanted.tunnel ?? told) : told
    const wanted = { ...(isGone ? nothing : this.#want(situation)), ...(tunnel && { tunnel }) }
    const isRemoval = isGone && this.#context.config.firewall !== undefined
    const text = `${isRemoval ? 'gone ' : ''}${wantedText(wanted)}`
    if (text === this.#text) return
    this.#text = text
    this.#wanted = wanted
    this.#isDue = true
  }

  /**
   * Only nodes know a route back to a container, so only prefixes that nodes have count as inside. A whole pool or
   * accept list would not do, because it may include the LAN.
   */
  #want({ subnets, extras, reachable, isLocal }: FirewallSituation): HostFirewall {
    const { firewall, bridge, pools } = this.#context.config
    if (!firewall) return nothing
    const accepted = firewall.accepted.filter((prefix) => !isLocal(prefix))
    const inside = [...subnets, ...extras, ...reachable(), ...accepted, ...firewall.inside]
    const families = pools.map(({ prefix }) => prefix.family)
    return {
      masquerade: firewall.masquerades
        ? { sources: subnets, inside: outermost(inside), bridge }
        : undefined,
      opening: firewall.opens && bridge !== '' ? { bridge, families } : undefined,
    }
  }
}

const nothing: HostFirewall = { masquerade: undefined, opening: undefined }

const wantedText = ({ masquerade, opening, tunnel }: HostFirewall): string => {
  const inside = masquerade ? textOf(masquerade.inside) : 'none'
  const sources = masquerade ? textOf(masquerade.sources) : 'none'
  const senders =
    typeof tunnel === 'object'
      ? tunnel.senders.map(({ address, prefix }) => `${address.text} ${prefix.text}`).join()
      : tunnel
  return `${sources} but for ${inside}, ${opening ? 'open' : 'as it is'}, ${senders}`
}

const textOf = (prefixes: readonly Prefix[]): string => prefixes.map(({ text }) => text).join()
