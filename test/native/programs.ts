/** Finds the C programs and their sources. */

import { join } from 'node:path'
import { ownPlatform, programs } from '../../packaging/native.ts'
import { projectRoot } from '../project-root.ts'

export type ProgramName = keyof typeof programs

export const programNames = Object.keys(programs) as readonly ProgramName[]
export const sourceDirectory = join(projectRoot, 'native')
export const buildDirectory = join(projectRoot, 'dist/native', ownPlatform)

export const builtProgram = (name: ProgramName): string => join(buildDirectory, name)

export const sourcesOf = (name: ProgramName): string[] =>
  programs[name].map((file) => join(sourceDirectory, file))

export const sanitizerFlags = [
  '-g',
  '-O1',
  '-fsanitize=address,undefined',
  '-fno-sanitize-recover=all',
]
