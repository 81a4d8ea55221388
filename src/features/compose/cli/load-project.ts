/** Has Compose read the project. */

import { statSync } from 'node:fs'
import { CommandError } from '../../../cli/session.ts'
import { type Project, parseProject, servicesMax } from '../core/plan/project.ts'
import { withSwarmMeaning } from '../core/plan/stack.ts'
import {
  hasFlag,
  type Invocation,
  type Option,
  onlyOptions,
  servicesNamedIn,
  toWords,
  valuesOf,
  withoutOptions,
} from './arguments.ts'
import { type ComposeVariables, isTrue, readVariables } from './compose-variables.ts'
import { type ComposeCall, ComposeExit, type DockerCompose } from './docker-compose.ts'

export interface LoadedProject {
  readonly project: Project
  /** The services of the enabled profiles. */
  readonly active: readonly string[]
  /** False if `project` may lack the services of other profiles. */
  readonly isWhole: boolean
  readonly variables: ComposeVariables
  /** Reads the project as before, with more options and variables. */
  readAgain(extra: ComposeCall): Promise<Project>
}

export async function loadProject(
  compose: DockerCompose,
  invocation: Invocation,
): Promise<LoadedProject> {
  const { globals } = invocation
  const named = servicesNamedIn(invocation)
  const pipe = findPipe(globals)
  if (pipe)
    throw new CommandError(
      'usage',
      `${pipe} can be read only once: save it, or pipe a Compose file into starling compose -f -`,
    )
  const read = (words: readonly string[], extra?: ComposeCall) =>
    readProject(compose, invocation, { ...extra, words: [...(extra?.words ?? []), ...words] })
  const ofNamed = ['config', '--', ...named]
  const [[whole, words], variables] = await Promise.all([
    readFirst(read, [
      ['--profile=*', 'config'],
      // A service that does not run here may lack its env_file.
      ['--profile=*', 'config', '--no-env-resolution'],
      // The services of two profiles may have the same container_name.
      ['--profile=*', 'config', '--no-consistency'],
      ofNamed,
    ]),
    readVariables(compose, globals),
  ])
  if (whole.services.size > servicesMax)
    throw new CommandError(
      'compose-refused',
      `${whole.name} has ${whole.services.size} services, and a project may have ${servicesMax}: split it, and join the parts by an external network`,
    )
  // Compose says what is wrong with the name.
  if (!named.every((name) => whole.services.has(name))) await read(ofNamed)
  const isWhole = words !== ofNamed
  const isChecked = isWhole && !words.includes('--no-consistency')
  const isAllEnabled = isChecked && whole.services.values().every(({ profiles }) => !profiles)
  const enabled = isAllEnabled ? whole : await read(isChecked ? words.slice(1) : ['config'])
  const isCompatible = hasFlag(globals, 'compatibility') || isTrue(variables.COMPOSE_COMPATIBILITY)
  return {
    project: withSwarmMeaning({
      ...joinProjects(whole, enabled),
      separator: isCompatible ? '_' : '-',
    }),
    active: [...enabled.services.keys()],
    isWhole,
    variables,
    readAgain: (extra) => read(words, extra),
  }
}

export const findPipe = (globals: readonly Option[]): string | undefined =>
  [...valuesOf(globals, 'file'), ...valuesOf(globals, 'env-file')].find((file) =>
    statSync(file, { throwIfNoEntry: false })?.isFIFO(),
  )

/** `call` has any further global options, and then the word `config` with its own. */
export async function readProject(
  compose: DockerCompose,
  { globals, command, options }: Invocation,
  call: ComposeCall,
): Promise<Project> {
  // With --compatibility, `config` would leave out the networks' names, and the default network.
  const before = toWords(withoutOptions(globals, 'dry-run', 'compatibility'))
  const after = toWords(command === 'config' ? onlyOptions(options, 'no-consistency') : [])
  const printAs = (format: string) => {
    const at = call.words.indexOf('config') + 1
    const words = [...before, ...call.words.toSpliced(at, 0, `--format=${format}`, ...after)]
    return compose.capture({ ...call, words })
  }
  const json = await printAs('json').catch(async (thrown) => {
    // Compose cannot print all keys as JSON, such as a path in `build.ssh`.
    if (!(thrown instanceof ComposeExit && thrown.message.includes('MarshalJSON'))) throw thrown
    const { yamlToJson } = await import('../../../config/yaml-to-json.ts')
    return yamlToJson(await printAs('yaml'))
  })
  return parseProject(json)
}

/** Returns the result of the first attempt that Compose accepts, or the last one's error. */
async function readFirst(
  read: (words: readonly string[]) => Promise<Project>,
  [words = [], ...others]: readonly (readonly string[])[],
): Promise<[Project, readonly string[]]> {
  try {
    return [await read(words), words]
  } catch (thrown) {
    if (others.length === 0 || !(thrown instanceof ComposeExit)) throw thrown
    return readFirst(read, others)
  }
}

const joinProjects = (one: Project, other: Project): Project => ({
  name: one.name,
  services: new Map([...other.services, ...one.services]),
  networks: new Map([...other.networks, ...one.networks]),
  volumes: new Map([...(other.volumes ?? []), ...(one.volumes ?? [])]),
  secrets: new Map([...(other.secrets ?? []), ...(one.secrets ?? [])]),
  configs: new Map([...(other.configs ?? []), ...(one.configs ?? [])]),
})
