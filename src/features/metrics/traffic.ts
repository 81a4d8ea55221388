/** Metrics about communication with other nodes and about the process itself. */

import { performance } from 'node:perf_hooks'
import {
  emptyTrafficCounters,
  type MessageAndByteCounts,
  type SyncMessageKind,
} from '../../ports/traffic.ts'
import { counter, gauge, type Metric, type MetricSample, type ScrapeData } from './metric.ts'

const directions = ['sent', 'received'] as const
const syncMessageKinds = Object.keys(emptyTrafficCounters().sync.sent) as SyncMessageKind[]
const verdicts = ['accept', 'ignore', 'reject'] as const

export const trafficMetrics: readonly Metric[] = [
  counter('starling_gossip_messages_total', {
    labels: { direction: directions },
    help: 'Gossiped records: own ones sent, counted for each peer, and first copies received.',
    read: (scrape) => gossipSamples(scrape, 'messages'),
  }),
  counter('starling_gossip_bytes_total', {
    labels: { direction: directions },
    help: 'Bytes of these messages, before encryption.',
    read: (scrape) => gossipSamples(scrape, 'bytes'),
  }),
  counter('starling_gossip_verdicts_total', {
    labels: { verdict: verdicts },
    help: 'Received gossip: accepted and passed on, ignored as no news, or rejected as wrong.',
    read: ({ traffic }) =>
      verdicts.map((verdict) => ({ labels: { verdict }, value: traffic.verdicts[verdict] })),
  }),
  counter('starling_sync_messages_total', {
    labels: { direction: directions, type: syncMessageKinds },
    help: 'Messages of anti-entropy, and signs of life (beat). Broken ones could not be read.',
    read: (scrape) => syncSamples(scrape, 'messages'),
  }),
  counter('starling_sync_bytes_total', {
    labels: { direction: directions, type: syncMessageKinds },
    help: 'Bytes of these messages, before encryption.',
    read: (scrape) => syncSamples(scrape, 'bytes'),
  }),
  counter('starling_event_loop_busy_seconds_total', {
    help: 'Busy time of the event loop. A rate near 1 means that the agent is overloaded.',
    read: () => performance.eventLoopUtilization().active / 1_000,
  }),
  counter('starling_process_cpu_seconds_total', {
    help: 'CPU time of the agent, without the process that reads the kernel for it.',
    read: () => {
      const { user, system } = process.cpuUsage()
      return (user + system) / 1e6
    },
  }),
  gauge('starling_process_resident_memory_bytes', {
    help: 'Resident memory of the agent, without the process that reads the kernel for it.',
    read: () => process.memoryUsage.rss(),
  }),
  gauge('starling_process_heap_bytes', {
    help: 'Memory that JavaScript objects take.',
    read: () => process.memoryUsage().heapUsed,
  }),
  gauge('starling_process_start_time_seconds', {
    help: 'When the agent started, in seconds since 1970.',
    read: () => performance.timeOrigin / 1_000,
  }),
]

const gossipSamples = ({ traffic }: ScrapeData, unit: keyof MessageAndByteCounts): MetricSample[] =>
  directions.map((direction) => ({
    labels: { direction },
    value: traffic.gossip[direction][unit],
  }))

const syncSamples = ({ traffic }: ScrapeData, unit: keyof MessageAndByteCounts): MetricSample[] =>
  directions.flatMap((direction) =>
    Object.entries(traffic.sync[direction]).map(([type, counts]) => ({
      labels: { direction, type },
      value: counts[unit],
    })),
  )
