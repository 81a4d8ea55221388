/**
 * Completes a container's description from podman's database. netavark passes no labels, and `podman inspect` would wait
 * for the lock that podman holds during the call.
 */

import { containerNaming } from '../../core/addresses/naming.ts'
import { starlingLabels, workloadOf } from '../../core/addresses/workload.ts'
import { asTexts, objectOf } from '../../wire/files/foreign-json.ts'
import { mayServe } from '../offers.ts'
import { readPodman } from './podman-database.ts'
import type { Description } from './wire/description.ts'
import { Failure } from './wire/failure.ts'

/** Without a database that has the container, the description stays as it is. */
export async function withPodmanLabels<T extends Description>(
  described: T,
  id: string,
): Promise<T | Failure> {
  const config = await readPodman('ContainerConfig', id)
  if (typeof config === 'string')
    return new Failure(
      'tryLater',
      `network policy cannot read the container's labels in ${config}: start it again, or let the agent read that file`,
    )
  // podman merges the image's labels with those of the command.
  const command = asTexts(config.CreateCommand) ?? []
  const all = Object.entries(objectOf(config.labels)).map(
    ([key, value]) => [key, String(value)] as const,
  )
  const own = new Map(
    all.filter(([key, value]) => command.some((word) => isLabel(word, key, value))),
  )
  const project = own.get('com.docker.compose.project')?.toLowerCase()
  const workload = workloadOf({
    ...described.workload,
    ...(project && { project, service: own.get('com.docker.compose.service') }),
    labels: [...new Map([...(described.workload.labels ?? []), ...starlingLabels(own)])],
    imageLabels: starlingLabels(all.filter(([key]) => !own.has(key))),
  })
  const state = 'id' in config && mayServe(workload) ? 'starting' : undefined
  return {
    ...described,
    workload: workloadOf({ ...workload, state }),
    naming: containerNaming(workload),
  }
}

const isLabel = (word: string, key: string, value: string): boolean =>
  [`${key}=${value}`, ...(value === '' ? [key] : [])].includes(word.replace(/^(--label=|-l=?)/, ''))
