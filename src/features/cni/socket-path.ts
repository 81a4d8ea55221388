/** Finds the plugin's socket, which lies beside that of the API. */

import { dirname, join, resolve } from 'node:path'
import { defaultSocket } from '../../config/socket-path.ts'

export const cniSocketBeside = (socket: string): string =>
  join(dirname(resolve(socket)), 'cni.sock')

/** Returns the path if the plugin must get it. Undefined for its default. */
export function unusualCniSocket(socket: string): string | undefined {
  const path = cniSocketBeside(socket)
  return path === cniSocketBeside(defaultSocket) ? undefined : path
}
