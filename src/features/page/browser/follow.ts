/** Receives the agent's event stream and keeps the snapshot and the state of the connection. */

import { computed, signal } from '@preact/signals'
import type { SnapshotEvent } from '../messages.ts'
import type { PoolMessage } from '../pool-map.ts'
import { type Change, changed, type Events, nothing, type Shown } from './snapshot.ts'

export const shown = signal<Shown>(nothing)
/** Separate signals, so that a change only updates what depends on it. */
export const head = computed(() => shown.value.head)
export const nodes = computed(() => shown.value.lists.nodes)
export const claims = computed(() => shown.value.lists.claims)
export const excluded = computed(() => shown.value.lists.excluded)
export const routes = computed(() => shown.value.lists.routes)
export const leases = computed(() => shown.value.lists.leases)
export const names = computed(() => shown.value.lists.names)
export const services = computed(() => shown.value.lists.services)
export const former = computed(() => shown.value.former)
const poolsText = computed(() => JSON.stringify(head.value?.pools ?? []))
export const pools = computed(() => JSON.parse(poolsText.value) as readonly PoolMessage[])

export type Link =
  | { readonly state: 'connecting' }
  | { readonly state: 'live' }
  /** `at`: when the agent's last message arrived. */
  | { readonly state: 'lost'; readonly at: number }
  | { readonly state: 'refused'; readonly problem: string }
export const link = signal<Link>({ state: 'connecting' })

export interface ShownEvent extends SnapshotEvent {
  readonly number: number
}
/** The latest comes last. */
export const events = signal<readonly ShownEvent[]>([])
/** How many events were dropped because too many occurred at once. */
export const missed = signal(0)

/** The agent's wall clock, updated every few seconds. Durations are relative to it. */
export const agentNow = signal(Date.now())

let aheadMs = 0
let receivedAt = Date.now()
let count = 0

export function follow(): void {
  connect()
  setInterval(() => {
    agentNow.value = Date.now() + aheadMs
  }, 5_000)
}

function connect(): void {
  const source = new EventSource('api/watch')
  let isOver = false
  // Reconnect manually: EventSource does not retry after an error status, and never detects a stalled connection.
  const again = (afterMs: number): void => {
    if (isOver) return
    isOver = true
    source.close()
    clearInterval(watchdog)
    setTimeout(connect, afterMs)
  }
  const lost = (): void => {
    if (link.value.state !== 'refused') link.value = { state: 'lost', at: receivedAt }
    again(retryMs)
  }
  const begunAt = Date.now()
  const watchdog = setInterval(() => {
    if (Date.now() - Math.max(receivedAt, begunAt) > silenceMs) lost()
  }, 5_000)
  source.addEventListener('error', lost)
  source.addEventListener('refused', ({ data }: MessageEvent<string>) => {
    const { problem } = JSON.parse(data) as { problem: string }
    link.value = { state: 'refused', problem }
    again(refusedMs)
  })
  const on = <T>(name: string, take: (data: T) => void): void => {
    source.addEventListener(name, ({ data }: MessageEvent<string>) => {
      receivedAt = Date.now()
      take(JSON.parse(data) as T)
    })
  }
  on<{ nowMs: number }>('beat', ({ nowMs }) => {
    aheadMs = nowMs - Date.now()
    agentNow.value = nowMs
  })
  on<Change>('snapshot', (all) => {
    shown.value = { ...changed(nothing, all), former: former.value }
    link.value = { state: 'live' }
    // The agent sends the recent events again.
    events.value = []
  })
  on<Change>('change', (change) => {
    shown.value = changed(shown.value, change)
  })
  on<Events>('events', (data) => {
    const more = data.events.map((event) => {
      count += 1
      return { ...event, number: count }
    })
    events.value = [...events.value, ...more].slice(-eventsMax)
    missed.value += data.missed
  })
}

const retryMs = 2_000
const refusedMs = 10_000
/** The connection counts as lost after this long without a message. The agent sends a heartbeat every 15 s. */
const silenceMs = 40_000
const eventsMax = 500
