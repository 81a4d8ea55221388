/** The resource that reads other programs' firewall rules while there are other hosts. It writes nothing. */

import type { Context } from '../context.ts'
import type { Family } from '../ip/address.ts'
import type { Problem } from '../problem.ts'
import type { Millis } from '../rng.ts'
import { follower } from './firewall.ts'
import type { Resource } from './reconciler.ts'
import type { ResourceOutcome, Survey } from './resources.ts'
import type { Router } from './router.ts'

/** The time that `--open-forward` gets to undo a drop before it is reported. */
const openingMs = 3_000

export class FirewallSurvey implements Resource<Survey | undefined> {
  readonly backoff = { minMs: 10_000, maxMs: 60_000 }
  readonly spacingMs = 250
  readonly recheckMs = 10_000
  readonly #context: Context
  readonly #router: Router
  readonly #follow: ReturnType<typeof follower<Survey | undefined>>
  #wasDesired = false
  #blockedSince: Millis | undefined
  #untracked: readonly Family[] = []

  constructor(context: Context, router: Router) {
    this.#context = context
    this.#router = router
    this.#follow = follower(context)
  }

  /** The families in which the host's rules are known to pass untracked outer packets. */
  get untracked(): readonly Family[] {
    return this.#untracked
  }

  desired(): Survey | undefined | 'undecided' {
    const router = this.#router
    if (router.mode === 'purged') return this.#wasDesired ? undefined : 'undecided'
    if (!router.knowsPaths) return 'undecided'
    const revision =
      router.reachableRevision + router.paths.revision + router.paths.encryptedRevision
    const { passages } = router
    const survey = this.#follow({ own: passages, revision }, () => this.#surveyOf(passages))
    this.#wasDesired ||= survey !== undefined
    // An earlier run leaves nothing to sweep.
    return this.#wasDesired ? survey : 'undecided'
  }

  applied(survey: Survey | undefined, { findings }: ResourceOutcome): void {
    const { config, now } = this.#context
    const { blockage, passesUntracked } = findings ?? {}
    this.#untracked = (passesUntracked && survey?.tunnel?.families) || []
    const since = this.#blockedSince ?? now
    this.#blockedSince = blockage && since
    const opens = config.firewall?.opens === true
    if (!blockage || (opens && now < since + openingMs)) return this.#context.report('forward')
    const isOpenable = blockage.isOpenable && !opens
    this.#context.report('forward', {
      code: 'forward-dropped',
      bridge: config.bridge,
      ...blockage,
      isOpenable,
    })
  }

  /** A firewall that cannot be read is not a problem. */
  problem(): Problem | undefined {
    return undefined
  }

  #surveyOf(passages: readonly string[]): Survey | undefined {
    const { self, bridge, pools, tunnel, wireguardDevice } = this.#context.config
    const { reachable, paths } = this.#router
    const { senders } = paths
    const families = ([4, 6] as const).filter((family) =>
      senders.some(({ address }) => address.family === family),
    )
    const isTunnelled = tunnel !== undefined && families.length > 0
    const kinds = new Set(reachable.map((prefix) => paths.of(prefix)?.current?.kind))
    const carries = (name: string) =>
      name === wireguardDevice
        ? paths.encrypted.size > 0
        : kinds.has(name === tunnel?.device ? 'vxlan' : 'direct')
    const links = passages.filter((name) => bridge !== '' && name !== bridge && carries(name))
    const relay =
      [...paths.encrypted].some(({ record }) => record.wireguard?.relays.includes(self)) &&
      wireguardDevice
    if (links.length === 0 && !isTunnelled) return undefined
    return {
      ...{ bridge, links, pools: pools.map(({ prefix }) => prefix) },
      ...(relay && { relay }),
      ...(isTunnelled && { tunnel: { port: tunnel.port, families } }),
    }
  }
}
