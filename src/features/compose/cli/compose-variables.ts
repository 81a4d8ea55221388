/** Asks Compose for its own variables, which may come from an `.env`, and checks that it is new enough. */

import { dirname } from 'node:path'
import { CommandError } from '../../../cli/session.ts'
import { parseProject } from '../core/plan/project.ts'
import { type Option, onlyOptions, toWords, valuesOf } from './arguments.ts'
import { ComposeExit, type DockerCompose } from './docker-compose.ts'

const names = [
  'COMPOSE_COMPATIBILITY',
  'COMPOSE_FILE',
  'COMPOSE_PATH_SEPARATOR',
  'COMPOSE_REMOVE_ORPHANS',
] as const

export type ComposeVariables = Readonly<
  Partial<Record<(typeof names)[number] | 'COMPOSE_PROJECT_NAME', string | null>>
>

/** The first version that knows `!override`. */
const overrideVersion = [2, 24, 4]

const probeName = 'starling-probe'
/** A project that shows the variables. Its second document tries `!override`. */
const probe = `
name: ${probeName}
services: { probe: { image: probe, environment: [${names}], dns_search: [old] } }
---
services: { probe: { dns_search: !override [new] } }
`

export async function readVariables(
  compose: DockerCompose,
  globals: readonly Option[],
): Promise<ComposeVariables> {
  const [first] = valuesOf(globals, 'file').filter((file) => file !== '-')
  const directory = onlyOptions(globals, 'project-directory', 'workdir')
  const words = [
    ...toWords([...directory, ...onlyOptions(globals, 'env-file')]),
    ...(first && directory.length === 0 ? [`--project-directory=${dirname(first)}`] : []),
    ...['--file=-', 'config', '--format=json'],
  ]
  const shown = await compose.capture({ words, input: probe }).then(parseProject, (thrown) => {
    // The project's own run reports a fault of the `.env`.
    if (!(thrown instanceof ComposeExit)) throw thrown
  })
  const service = shown?.services.get('probe')
  if (service?.dns_search?.length !== 1) await assertVersion(compose, overrideVersion)
  if (!shown) return process.env
  return {
    ...service?.environment,
    COMPOSE_PROJECT_NAME: shown.name === probeName ? null : shown.name,
  }
}

export const isTrue = (text: string | null | undefined): boolean =>
  /^(y|1|t|true)$/i.test(text?.trim() ?? '')

export async function assertVersion(
  compose: DockerCompose,
  versionMin: readonly number[],
): Promise<void> {
  const version = (await compose.capture({ words: ['version', '--short'] })).trim()
  const numbers = version.match(/\d+/g)?.map(Number) ?? []
  const difference = versionMin.map((each, at) => (numbers[at] ?? each) - each).find(Boolean) ?? 0
  if (difference < 0)
    throw new CommandError(
      'compose-refused',
      `Compose ${version} is too old: install ${versionMin.join('.')} or later`,
    )
}
