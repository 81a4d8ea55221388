/** Has Compose read the project, and finds the files that it has read. */

import { existsSync, statSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { parseEnv } from 'node:util'
import { CommandError } from '../../../cli/session.ts'
import { type Project, parseProject } from '../core/plan/project.ts'
import { type Option, toWords, valuesOf, withoutOptions } from './arguments.ts'
import type { DockerCompose } from './docker-compose.ts'

export interface LoadedProject {
  readonly project: Project
  /** The services of the enabled profiles. */
  readonly active: readonly string[]
  /** The global options, with every file named, so that one more can follow. */
  readonly globals: readonly string[]
}

/** The first version that knows `!override`. */
const versionMin = [2, 24, 4] as const

export async function loadProject(
  compose: DockerCompose,
  options: readonly Option[],
  named: readonly string[],
): Promise<LoadedProject> {
  const given = valuesOf(options, 'file')
  const pipe = given.find((file) => statSync(file, { throwIfNoEntry: false })?.isFIFO())
  if (pipe)
    throw new CommandError(
      'usage',
      `${pipe} can be read only once: pipe it into starling compose -f -`,
    )
  const globals = toWords(withoutOptions(options, 'dry-run'))
  const read = (profiles: readonly string[], services: readonly string[] = []) =>
    compose
      .capture([...globals, ...profiles, 'config', '--format=json', ...services])
      .then(parseProject)
  const [project, files] = await Promise.all([
    // An unused profile may lack its env_file.
    read(['--profile=*']).catch(async () => joinProjects(await read([]), await read([], named))),
    given.length > 0 ? [] : findFiles(compose, options),
    assertVersion(compose),
  ])
  // Compose says what is wrong with the name.
  if (!named.every((name) => project.services.has(name))) await read([], named)
  // Compose would take the folder of the override, as the first file that has one.
  const directory =
    given.length > 0 && given.every((file) => file === '-') ? ['--project-directory=.'] : []
  const hasProfiles = project.services.values().some(({ profiles }) => profiles)
  const active = [...(hasProfiles ? await read([]) : project).services.keys()]
  return {
    project,
    active,
    globals: [...directory, ...toWords(options), ...files.map((file) => `--file=${file}`)],
  }
}

const joinProjects = (one: Project, other: Project): Project => ({
  name: one.name,
  services: new Map([...one.services, ...other.services]),
  networks: new Map([...one.networks, ...other.networks]),
})

async function assertVersion(compose: DockerCompose): Promise<void> {
  const version = (await compose.capture(['version', '--short'])).trim()
  const numbers = version.match(/\d+/g)?.map(Number) ?? []
  const difference = versionMin.map((each, at) => (numbers[at] ?? each) - each).find(Boolean) ?? 0
  if (difference < 0)
    throw new CommandError(
      'compose-refused',
      `Compose ${version} is too old: install ${versionMin.join('.')} or later`,
    )
}

/** Compose looks for no file once it is given one, and has no command that prints its choice. */
async function findFiles(compose: DockerCompose, options: readonly Option[]): Promise<string[]> {
  const start = resolve(valuesOf(options, 'project-directory').at(-1) ?? '')
  const given = valuesOf(options, 'env-file')
  const envFiles =
    given.length > 0 ? given : (process.env.COMPOSE_ENV_FILES?.split(',') ?? [join(start, '.env')])
  const text = (
    await Promise.all(envFiles.map((file) => readFile(file, 'utf8').catch(() => '')))
  ).join('\n')
  const variables = /COMPOSE_(FILE|PATH_SEPARATOR)/.test(text)
    ? await compose.capture([...toWords(options), 'config', '--environment']).then(
        (printed) =>
          Object.fromEntries(
            Array.from(printed.matchAll(/^(COMPOSE_\w+)=(.*)$/gm), (match) => match.slice(1)),
          ),
        // Compose 2.24 to 2.27 lack the flag.
        () => ({ ...parseEnv(text), ...process.env }),
      )
    : process.env
  return (
    variables.COMPOSE_FILE?.split(variables.COMPOSE_PATH_SEPARATOR || ':') ??
    findDefaultFiles(start)
  )
}

const mainFiles = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml']
const overrideFiles = [
  'compose.override.yml',
  'compose.override.yaml',
  'docker-compose.override.yml',
  'docker-compose.override.yaml',
]

export function findDefaultFiles(directory: string): string[] {
  const [main, override] = [mainFiles, overrideFiles].map((names) =>
    names.map((name) => join(directory, name)).find(existsSync),
  )
  if (main) return override ? [main, override] : [main]
  return directory === dirname(directory) ? [] : findDefaultFiles(dirname(directory))
}
