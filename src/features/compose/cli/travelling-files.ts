/** Copies the files of `secrets` and `configs` to a container's host, where Compose would only mount their paths. */

import { createHmac, randomBytes } from 'node:crypto'
import { open } from 'node:fs/promises'
import { createTar } from 'nanotar'
import { errorCodeOf } from '../../../ports/errors.ts'
import type { DockerClient } from '../../docker/docker-client.ts'
import type { ContainerDefinition } from '../core/plan/container.ts'
import type { FileReference } from '../core/plan/project.ts'
import { refusal } from './checks.ts'
import type { Findings } from './findings.ts'

export interface TravellingFile {
  readonly target: string
  readonly data: Buffer
  readonly attrs: { readonly uid: number; readonly gid: number; readonly mode: string }
}

const defaultDirectories = { secrets: '/run/secrets/', configs: '/' }
/** The largest user or group id that a tar header can hold. */
const idMax = 0o77777777

/** On this host, only a stack file's own owner or mode needs a copy. */
export async function readTravellingFiles(
  { project, host }: Findings,
  name: string,
): Promise<TravellingFile[]> {
  const service = project.services.get(name) ?? {}
  const files = (['secrets', 'configs'] as const).flatMap((kind) =>
    (service[kind] ?? []).flatMap((reference) => {
      const { source = '', target = source, uid, gid, mode } = reference
      const { file, external } = project[kind]?.get(source) ?? {}
      if (external)
        throw refusal(`${source} of ${kind} is external, and only Swarm has those: give it a file:`)
      const written = service.stack && (uid ?? gid ?? mode) !== undefined ? reference : undefined
      if (!file || !(host.isRemote || written)) return []
      return read(
        file,
        target.startsWith('/') ? target : defaultDirectories[kind] + target,
        written,
      )
    }),
  )
  return Promise.all(files)
}

async function read(path: string, target: string, written: FileReference = {}) {
  const load = async () => {
    await using file = await open(path)
    return [await file.stat(), await file.readFile()] as const
  }
  const [stats, data] = await load().catch((thrown) => {
    throw refusal(
      `${path} cannot be copied (${errorCodeOf(thrown)}): make it a file that this user may read`,
    )
  })
  const mode = typeof written.mode === 'string' ? Number.parseInt(written.mode, 8) : written.mode
  const uid = Number(written.uid ?? stats.uid)
  const gid = Number(written.gid ?? stats.gid)
  if (!(uid <= idMax && gid <= idMax))
    throw refusal(`${path} cannot get the owner ${uid}:${gid}: choose numbers up to ${idMax}`)
  return { target, data, attrs: { uid, gid, mode: ((mode ?? stats.mode) & 0o777).toString(8) } }
}

/** A changed file makes Compose recreate the container. Without `key`, whoever reads its labels could test guesses. */
export function digestOfFiles(files: readonly TravellingFile[], key: string): string {
  const hash = createHmac('sha256', key)
  for (const { data, ...rest } of files) hash.update(JSON.stringify(rest)).update(data)
  return hash.digest('hex').slice(0, 16)
}

/** Copies the files to the agent's state directory, and returns a definition that mounts them. */
export async function withCopiesOf(
  files: readonly TravellingFile[],
  definition: ContainerDefinition,
  { directory, engine }: { readonly directory: string; readonly engine: DockerClient },
): Promise<ContainerDefinition> {
  if (files.length === 0) return definition
  const { Image, HostConfig } = definition
  const id = randomBytes(8).toString('hex')
  const copies = files.map((file, at) => ({ ...file, name: `compose-${id}-${at}.file` }))
  // dockerd writes them through a container that never runs. Unlike the agent, it can give them any owner.
  const writer = `starling-copy-${id}`
  await engine.call('POST', `/containers/create?name=${writer}`, {
    Image,
    Entrypoint: ['none'],
    HostConfig: { NetworkMode: 'none', Binds: [`${directory}:/.starling`] },
  })
  await engine
    .openStream('PUT', `/containers/${writer}/archive?path=/.starling`, createTar(copies))
    .then((answer) => answer.toArray())
    .finally(() => engine.call('DELETE', `/containers/${writer}?v=1`))
  const Mounts = [
    ...(HostConfig.Mounts ?? []).filter(
      ({ Target }) => !files.some(({ target }) => target === Target),
    ),
    ...copies.map(({ name, target }) => ({
      Type: 'bind',
      Source: `${directory}/${name}`,
      Target: target,
      ReadOnly: true,
    })),
  ]
  return { ...definition, HostConfig: { ...HostConfig, Mounts } }
}
