/** Derives the path of the CNI plugin's socket, which is in the same directory as the API socket. */

import { dirname, join, resolve } from 'node:path'
import { defaultSocketPath } from '../../config/socket-path.ts'

export const cniSocketPathFor = (socket: string): string =>
  join(dirname(resolve(socket)), 'cni.sock')

/** Returns the CNI socket's path if it differs from the plugin's default, or else undefined. */
export function cniSocketPathUnlessDefault(socket: string): string | undefined {
  const path = cniSocketPathFor(socket)
  return path === cniSocketPathFor(defaultSocketPath) ? undefined : path
}
