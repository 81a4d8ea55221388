/** Follows the state of podman's containers that may serve. podman tells its plugin nothing before they have ended. */

import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { type ContainerState, workloadOf } from '../../core/addresses/workload.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { repeat } from '../../ports/clock.ts'
import type { Listener } from '../../ports/listener.ts'
import { asTexts, type JsonObject, objectIn, objectOf } from '../../wire/files/foreign-json.ts'
import { mayServe } from '../offers.ts'
import { readPodman } from './podman-database.ts'

const pollMs = 200
/** By podman's numbers. */
const states = new Map<unknown, ContainerState | 'running'>([
  [3, 'running'],
  [5, 'paused'],
  ...[4, 6, 7, 8].map((number) => [number, 'stopping'] as const),
])

export function followPodman({
  operator,
  clock,
}: Pick<DaemonContext, 'operator' | 'clock'>): Listener {
  const { ipam } = operator.view()
  /** The settings of the followed containers, by id. They are empty for those of other runtimes. */
  let configs = new Map<string, JsonObject>()
  let polling: ReturnType<typeof repeat> | undefined
  let isWanted = false

  const poll = async (): Promise<number | undefined> => {
    isWanted = false
    const leases = ipam
      .leases()
      .filter((each) => each.attachment.door === 'cni' && mayServe(each.workload))
    const known = configs
    configs = new Map()
    for (const [id, all] of Map.groupBy(leases, ({ attachment }) => attachment.id)) {
      const config = known.get(id) ?? (await readPodman('ContainerConfig', id))
      if (typeof config === 'object') configs.set(id, config)
      isWanted ||= typeof config === 'string' || 'id' in config
      const found = typeof config === 'object' && 'id' in config && (await stateOf(id, config))
      const state = found === 'running' ? undefined : found
      for (const { attachment, address, workload } of all) {
        if (state === false || state === workload?.state) continue
        const details = { workload: workloadOf({ ...workload, state }) }
        await operator.command({ type: 'describe', attachment, address, details })
      }
    }
    if (!isWanted) polling = undefined
    return isWanted ? pollMs : undefined
  }
  const start = (): void => {
    isWanted = true
    polling ??= repeat(clock, () => Promise.resolve().then(poll))
  }
  start()
  const stopWatching = operator.watch(({ code }) => code === 'lease-granted' && start())
  return {
    async close() {
      stopWatching()
      await polling?.stop()
    },
  }
}

/** Returns false if the database does not answer. */
async function stateOf(
  id: string,
  config: JsonObject,
): Promise<ContainerState | 'running' | false> {
  const stored = await readPodman('ContainerState', id)
  if (typeof stored === 'string') return false
  const state = states.get(stored.state) ?? 'starting'
  const [test = 'NONE'] = asTexts(objectOf(config.healthcheck).Test) ?? []
  if (state !== 'running' || test.toUpperCase() === 'NONE') return state
  const place = String(config.healthLogDestination)
  const file = place.startsWith('/')
    ? join(place, `${id}-healthcheck.log`)
    : join(dirname(String(stored.runDir)), 'healthcheck.log')
  const text = await readFile(file, 'utf8').catch(() => '{"Status": "starting"}')
  const { Status } = objectIn(text)
  // podman is just writing the file.
  if (Status === undefined) return false
  return Status === 'healthy' ? 'running' : Status === 'unhealthy' ? Status : 'starting'
}
