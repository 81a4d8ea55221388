/**
 * Paths of the sockets shared by the agent, the commands and the CNI plugin. A separate file, so that commands load
 * nothing else.
 */

import { dirname, join, resolve } from 'node:path'
import { writtenEnvironment } from './files/text.ts'

export const defaultSocket = '/run/starling/starling.sock'

/** Returns the path for a command without `--socket`. An empty variable counts as absent, as for the agent. */
export const usualSocket = (): string =>
  writtenEnvironment(process.env).STARLING_SOCKET || defaultSocket

export const cniSocketBeside = (socket: string): string =>
  join(dirname(resolve(socket)), 'cni.sock')

/** Returns the path if the plugin must be told about it. Undefined for its default. */
export function unusualCniSocket(socket: string): string | undefined {
  const path = cniSocketBeside(socket)
  return path === cniSocketBeside(defaultSocket) ? undefined : path
}
