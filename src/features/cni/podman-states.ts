/**
 * Polls the state of podman containers that may be backends of a service. Polling is needed because podman tells its
 * network plugin nothing about a container's state until it has exited.
 */

import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Lease, LeaseDetails } from '../../core/addresses/lease.ts'
import {
  type ContainerNotReadyReason,
  createWorkload,
  type Workload,
} from '../../core/addresses/workload.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import {
  asStrings,
  type JsonObject,
  objectOrEmpty,
  parseObjectOrEmpty,
} from '../../wire/files/foreign-json.ts'
import { mayBeServiceBackend } from '../offers.ts'
import { PodmanReadFailure, readPodmanRows } from './podman-database.ts'
import { containerDetailsFromPodman, serviceDetailsFromPodman } from './podman-labels.ts'

/** A container's state, or false if it could not be read from podman. */
type PolledState = ContainerNotReadyReason | 'running' | false

const pollMs = 200
/** Maps podman's numeric container states to ours. */
const statesByPodmanCode = new Map<unknown, ContainerNotReadyReason | 'running'>([
  [3, 'running'],
  [5, 'paused'],
  ...[4, 6, 7, 8].map((number) => [number, 'stopping'] as const),
])

export function pollPodmanStates({
  agentControl,
  clock,
  effects,
}: Pick<DaemonContext, 'agentControl' | 'clock' | 'effects'>): ClosableListener {
  const { ipam } = agentControl.view()
  /** podman's config of each polled container, by id. A container that podman does not know has an empty object. */
  const configs = new Map<string, JsonObject>()
  /** Leases that are known to belong to other runtimes. */
  const otherRuntimeLeases = new WeakSet<Lease>()
  let polling: ReturnType<typeof runRepeatedly> | undefined
  let shouldKeepPolling = false

  /**
   * True while project isolation still needs the labels of existing containers to be read from podman. No labels were
   * saved for containers that started while isolation was off.
   */
  let lacksLabels = ['declared', 'projects'].includes(agentControl.view().isolate ?? '')
  const backfillLabels = async (): Promise<void> => {
    const leases = ipam.leases().filter(({ attachment }) => attachment.door === 'cni')
    const read = await readPodmanRows(
      'config',
      leases.map(({ attachment }) => attachment.id),
    )
    if (read instanceof PodmanReadFailure) return
    lacksLabels = false
    for (const { attachment, address, workload } of leases) {
      const config = read.get(attachment.id)
      if (!config || !workload) continue
      const found = containerDetailsFromPodman(config, workload)
      const details = {
        ...found,
        workload: createWorkload({ ...found.workload, state: workload.state }),
      }
      if (!isDeepEqual(details.workload, workload))
        await agentControl.command({ type: 'describe', attachment, address, details })
    }
  }

  const poll = async (): Promise<number | undefined> => {
    if (lacksLabels) await backfillLabels()
    shouldKeepPolling = lacksLabels
    const followed = ipam
      .leases()
      .filter((lease) => !otherRuntimeLeases.has(lease) && needsStatePolling(lease))
    const leases = Map.groupBy(followed, ({ attachment }) => attachment.id)
    for (const id of configs.keys()) if (!leases.has(id)) configs.delete(id)
    const unread = [...leases.keys()].filter((id) => !configs.has(id))
    const read = await readPodmanRows('config', unread)
    if (!(read instanceof PodmanReadFailure))
      for (const id of unread) configs.set(id, read.get(id) ?? {})
    const ofPodman = [...configs].flatMap(([id, config]) => ('id' in config ? id : []))
    shouldKeepPolling ||= read instanceof PodmanReadFailure || ofPodman.length > 0
    const stored = await readPodmanRows('state', ofPodman)
    for (const [id, config] of configs) {
      const isKnown = 'id' in config && !(stored instanceof PodmanReadFailure)
      const found =
        isKnown && (await readContainerState(id, { config, stored: stored.get(id) ?? {} }))
      for (const lease of leases.get(id) ?? []) {
        const { attachment, address, workload = {} } = lease
        const details = updatedLeaseDetails(workload, config, found)
        if (details) await agentControl.command({ type: 'describe', attachment, address, details })
        else if (!('id' in config)) otherRuntimeLeases.add(lease)
      }
    }
    if (!shouldKeepPolling) polling = undefined
    return shouldKeepPolling ? pollMs : undefined
  }
  const start = (): void => {
    shouldKeepPolling = true
    polling ??= runRepeatedly(clock, () => Promise.resolve().then(poll))
  }
  start()
  const unsubscribe = effects.subscribe({
    'lease-granted': ({ lease }) => {
      if (needsStatePolling(lease)) start()
    },
  })
  return {
    async close() {
      unsubscribe()
      await polling?.stop()
    },
  }
}

const needsStatePolling = ({ attachment, workload }: Lease): boolean =>
  attachment.door === 'cni' && (mayBeServiceBackend(workload) || workload?.state === 'unread')

function updatedLeaseDetails(
  workload: Workload,
  config: JsonObject,
  found: PolledState,
): LeaseDetails | undefined {
  const state = found === 'running' ? undefined : found
  if (workload.state === 'unread')
    return (
      serviceDetailsFromPodman(config, workload) ?? {
        workload: createWorkload({ ...workload, state: undefined }),
      }
    )
  if (state === false || state === workload.state) return undefined
  return { workload: createWorkload({ ...workload, state }) }
}

async function readContainerState(
  id: string,
  { config, stored }: Record<'config' | 'stored', JsonObject>,
): Promise<PolledState> {
  const state = statesByPodmanCode.get(stored.state) ?? 'starting'
  const [test = 'NONE'] = asStrings(objectOrEmpty(config.healthcheck).Test) ?? []
  if (state !== 'running' || test.toUpperCase() === 'NONE') return state
  const logDirectory = String(config.healthLogDestination)
  const file = logDirectory.startsWith('/')
    ? join(logDirectory, `${id}-healthcheck.log`)
    : join(dirname(String(stored.runDir)), 'healthcheck.log')
  const text = await readFile(file, 'utf8').catch(() => '{"Status": "starting"}')
  const { Status } = parseObjectOrEmpty(text)
  // A missing status means that podman is in the middle of writing the file, so the state is unknown for now.
  if (Status === undefined) return false
  return Status === 'healthy' ? 'running' : Status === 'unhealthy' ? Status : 'starting'
}
