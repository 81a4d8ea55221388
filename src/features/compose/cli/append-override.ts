/** Adds the override to the list of files that the operator has given, and checks that Compose reads the same project. */

import { existsSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { CommandError } from '../../../cli/session.ts'
import { isSameProject } from '../core/plan/override.ts'
import { type Option, valuesOf } from './arguments.ts'
import type { ComposeVariables } from './compose-variables.ts'
import { type ComposeCall, ComposeExit } from './docker-compose.ts'
import type { LoadedProject } from './load-project.ts'

/** Returns the global options and the variables to add to the operator's. */
export async function appendOverride(
  { project, variables, readAgain }: LoadedProject,
  globals: readonly Option[],
  path: string,
): Promise<ComposeCall> {
  let failure: ComposeExit | undefined
  for (const extra of waysToAppend(globals, variables, path)) {
    try {
      if (isSameProject({ read: project, merged: await readAgain(extra) })) return extra
    } catch (thrown) {
      if (!(thrown instanceof ComposeExit)) throw thrown
      failure ??= thrown
    }
  }
  throw (
    failure ??
    new CommandError(
      'compose-refused',
      "nothing was changed, because Compose reads another project once starling's file is added: name your files with -f, and your variables with --env-file",
    )
  )
}

function waysToAppend(
  globals: readonly Option[],
  { COMPOSE_FILE: listed, COMPOSE_PATH_SEPARATOR }: ComposeVariables,
  path: string,
): ComposeCall[] {
  const given = valuesOf(globals, 'file')
  const [directory] = [
    ...valuesOf(globals, 'workdir'),
    ...valuesOf(globals, 'project-directory'),
  ].slice(-1)
  // Compose would take the folder of the override, as the first file that has one.
  const lacksFolder = directory === undefined && given.every((file) => file === '-')
  if (given.length > 0)
    return [{ words: [...(lacksFolder ? ['--project-directory=.'] : []), `--file=${path}`] }]
  const separator = COMPOSE_PATH_SEPARATOR || ':'
  const files = [...(listed?.split(separator) ?? findDefaultFiles(resolve(directory ?? ''))), path]
  // `--file` makes Compose read another `.env`. It serves only if a path has the separator, or a service the variable.
  return [
    { words: [], variables: { COMPOSE_FILE: files.join(separator) } },
    { words: files.map((file) => `--file=${file}`) },
  ]
}

const mainFiles = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml']
const overrideFiles = [
  'compose.override.yml',
  'compose.override.yaml',
  'docker-compose.override.yml',
  'docker-compose.override.yaml',
]

/** Compose looks for no file once it is given one, and has no command that prints its choice. */
function findDefaultFiles(directory: string): string[] {
  const [main, override] = [mainFiles, overrideFiles].map((names) =>
    names.map((name) => join(directory, name)).find(existsSync),
  )
  if (main) return override ? [main, override] : [main]
  return directory === dirname(directory) ? [] : findDefaultFiles(dirname(directory))
}
