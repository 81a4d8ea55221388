/**
 * The path of the agent's socket. It has its own module, so that commands need not load the rest of the configuration
 * code.
 */

import { normalizeEnvironment } from '../wire/files/text.ts'

export const defaultSocketPath = '/run/starling/starling.sock'

/**
 * Returns the socket path for a command without `--socket`. An empty STARLING_SOCKET counts as unset, as it does for
 * the agent.
 */
export const socketPathFromEnvironment = (): string =>
  normalizeEnvironment(process.env).STARLING_SOCKET || defaultSocketPath
