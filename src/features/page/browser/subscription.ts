/** Polls the agent, and maintains the page's copy of its state. */

import { batch, computed, signal } from '@preact/signals'
import type { ClusterHealthResponse } from '../../../wire/proto/starling.ts'
import type { WebPageLogEvent } from '../messages.ts'
import type { PoolMapLayout } from '../pool-map.ts'
import {
  applySnapshotChange,
  type ClientSnapshot,
  emptySnapshot,
  type WebPageUpdates,
} from './snapshot.ts'
import { judge, SteadyVerdict, unknownVerdict } from './steady-verdict.ts'

export const shownSnapshot = signal<ClientSnapshot>(emptySnapshot)
/** Each part of the snapshot has its own signal, so that a change re-renders only the components that use that part. */
export const shownAgentStatus = computed(() => shownSnapshot.value.head)
export const nodes = computed(() => shownSnapshot.value.lists.nodes)
export const claims = computed(() => shownSnapshot.value.lists.claims)
export const excludedPrefixes = computed(() => shownSnapshot.value.lists.excluded)
export const routes = computed(() => shownSnapshot.value.lists.routes)
export const leases = computed(() => shownSnapshot.value.lists.leases)
export const names = computed(() => shownSnapshot.value.lists.names)
export const services = computed(() => shownSnapshot.value.lists.services)
export const formerSubnetHolders = computed(() => shownSnapshot.value.formerHolders)
const poolsText = computed(() => JSON.stringify(shownAgentStatus.value?.pools ?? []))
export const pools = computed(() => JSON.parse(poolsText.value) as readonly PoolMapLayout[])

export const health = signal<ClusterHealthResponse | null>(null)
export const verdict = signal(unknownVerdict('waiting for the agent'))
/** When the agent last answered. Undefined while it does. */
export const silentSince = signal<number | undefined>(undefined)

export interface NumberedLogEvent extends WebPageLogEvent {
  readonly number: number
}
/** The agent's log events, oldest first. */
export const events = signal<readonly NumberedLogEvent[]>([])
/** How many of the agent's log events the page has missed because too many occurred at once. */
export const missedEventCount = signal(0)

/**
 * The current time on the agent's clock, updated every second. The page uses it instead of the browser's clock to
 * compute durations such as uptime.
 */
export const agentWallClock = signal(Date.now())

const pollMs = 1_000
/** With the pause before it, the page notices a silent agent within five seconds. */
const silentAfterMs = 3_000
/** A large cluster's state may take long on a slow link. */
const abandonAfterMs = 30_000
const eventsMax = 500

let steadyVerdict = new SteadyVerdict()
let lastEventNumber = 0

export async function subscribeToAgent(): Promise<never> {
  let version = ''
  let answeredAt = Date.now()
  const handleSilence = (): void => {
    silentSince.value = answeredAt
    steadyVerdict = new SteadyVerdict()
    verdict.value = unknownVerdict('the agent does not answer')
  }
  for (;;) {
    const watchdog = setTimeout(handleSilence, silentAfterMs)
    const signal = AbortSignal.timeout(abandonAfterMs)
    const answer: WebPageUpdates | undefined = await fetch(`api/updates?since=${version}`, {
      signal,
    })
      .then((response) => (response.ok ? response.json() : undefined))
      .catch(() => undefined)
    clearTimeout(watchdog)
    if (answer) {
      version = answer.version
      answeredAt = Date.now()
      batch(() => apply(answer))
    } else handleSilence()
    await new Promise((resolve) => setTimeout(resolve, pollMs))
  }
}

function apply({ nowMs, isWhole, updates }: WebPageUpdates): void {
  silentSince.value = undefined
  agentWallClock.value = nowMs
  if (isWhole) {
    shownSnapshot.value = { ...emptySnapshot, formerHolders: formerSubnetHolders.value }
    events.value = []
  }
  for (const update of updates) {
    shownSnapshot.value = applySnapshotChange(shownSnapshot.value, update.change)
    const more = update.events.map((event) => ({ ...event, number: ++lastEventNumber }))
    if (more.length > 0) events.value = [...events.value, ...more].slice(-eventsMax)
    missedEventCount.value += update.missed
    if (update.health !== undefined) health.value = update.health
  }
  const status = shownAgentStatus.value
  if (status) verdict.value = steadyVerdict.next(judge(status, health.value), nowMs)
}
