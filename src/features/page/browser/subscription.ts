/** Receives the agent's event stream, and maintains the page's copy of the agent's state and the connection status. */

import { computed, signal } from '@preact/signals'
import type { WebPageLogEvent } from '../messages.ts'
import type { PoolMapLayout } from '../pool-map.ts'
import {
  applySnapshotChange,
  type ClientSnapshot,
  type EventBatch,
  emptySnapshot,
  type SnapshotChange,
} from './snapshot.ts'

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

export type StreamState =
  | { readonly state: 'connecting' }
  | { readonly state: 'live' }
  /** `at`: when the agent's last message arrived. */
  | { readonly state: 'lost'; readonly at: number }
  | { readonly state: 'refused'; readonly problem: string }
export const streamState = signal<StreamState>({ state: 'connecting' })

export interface NumberedLogEvent extends WebPageLogEvent {
  readonly number: number
}
/** The agent's log events, oldest first. */
export const events = signal<readonly NumberedLogEvent[]>([])
/** How many of the agent's log events the page has missed because too many occurred at once. */
export const missedEventCount = signal(0)

/**
 * The current time on the agent's clock, updated every few seconds. The page uses it instead of the browser's clock to
 * compute durations such as uptime.
 */
export const agentWallClock = signal(Date.now())

let agentClockOffsetMs = 0
let lastMessageAt = Date.now()
let lastEventNumber = 0

export function subscribeToAgent(): void {
  connect()
  setInterval(() => {
    agentWallClock.value = Date.now() + agentClockOffsetMs
  }, 5_000)
}

function connect(): void {
  const source = new EventSource('api/watch')
  let isClosed = false
  // Reconnect manually: EventSource does not retry after an error status, and never detects a stalled connection.
  const reconnectAfter = (afterMs: number): void => {
    if (isClosed) return
    isClosed = true
    source.close()
    clearInterval(watchdog)
    setTimeout(connect, afterMs)
  }
  const handleConnectionLost = (): void => {
    if (streamState.value.state !== 'refused')
      streamState.value = { state: 'lost', at: lastMessageAt }
    reconnectAfter(retryMs)
  }
  const begunAt = Date.now()
  const watchdog = setInterval(() => {
    if (Date.now() - Math.max(lastMessageAt, begunAt) > idleTimeoutMs) handleConnectionLost()
  }, 5_000)
  source.addEventListener('error', handleConnectionLost)
  source.addEventListener('refused', ({ data }: MessageEvent<string>) => {
    const { problem } = JSON.parse(data) as { problem: string }
    streamState.value = { state: 'refused', problem }
    reconnectAfter(retryAfterRefusalMs)
  })
  const on = <T>(name: string, handle: (data: T) => void): void => {
    source.addEventListener(name, ({ data }: MessageEvent<string>) => {
      lastMessageAt = Date.now()
      handle(JSON.parse(data) as T)
    })
  }
  on<{ nowMs: number }>('beat', ({ nowMs }) => {
    agentClockOffsetMs = nowMs - Date.now()
    agentWallClock.value = nowMs
  })
  on<SnapshotChange>('snapshot', (all) => {
    shownSnapshot.value = {
      ...applySnapshotChange(emptySnapshot, all),
      formerHolders: formerSubnetHolders.value,
    }
    streamState.value = { state: 'live' }
    // Clear the log events. The agent resends the recent ones after each full snapshot, so they would otherwise appear
    // twice.
    events.value = []
  })
  on<SnapshotChange>('change', (change) => {
    shownSnapshot.value = applySnapshotChange(shownSnapshot.value, change)
  })
  on<EventBatch>('events', (data) => {
    const more = data.events.map((event) => {
      lastEventNumber += 1
      return { ...event, number: lastEventNumber }
    })
    events.value = [...events.value, ...more].slice(-eventsMax)
    missedEventCount.value += data.missed
  })
}

const retryMs = 2_000
const retryAfterRefusalMs = 10_000
/** The connection counts as lost after this long without a message. The agent sends a heartbeat every 15 s. */
const idleTimeoutMs = 40_000
const eventsMax = 500
