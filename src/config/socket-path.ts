/** The path of the agent's socket. A separate file, so that commands load nothing else. */

import { writtenEnvironment } from '../wire/files/text.ts'

export const defaultSocket = '/run/starling/starling.sock'

/** Returns the path for a command without `--socket`. An empty variable counts as absent, as for the agent. */
export const usualSocket = (): string =>
  writtenEnvironment(process.env).STARLING_SOCKET || defaultSocket
