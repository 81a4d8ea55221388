/** Listens on a unix socket that is restricted to one group, and detects whether another agent is already listening. */

import { once } from 'node:events'
import { chownSync, readFileSync } from 'node:fs'
import { lstat, mkdir, unlink } from 'node:fs/promises'
import { connect, type Server, type Socket } from 'node:net'
import { dirname } from 'node:path'
import { type Clock, runRepeatedly } from '../ports/clock.ts'
import {
  CodedError,
  errorCodeOf,
  errorMessageOf,
  ignoreMissingFile,
  toError,
} from '../ports/errors.ts'
import type { ClosableListener } from '../ports/listener.ts'

export class SocketError extends CodedError<
  'already-running' | 'not-a-socket' | 'socket-unusable'
> {
  constructor(code: SocketError['code'], problem: string, fix: string) {
    super(code, `${problem}: ${fix}`)
  }
}

/**
 * Listens with mode 0660, unless `mode` says otherwise. Replaces a stale socket, but fails if a server is still listening on
 * it. `flag` is the setting to mention in errors.
 */
export async function listenOnSocket(
  server: Server,
  path: string,
  flag: '--socket' | '--state-dir' | '--docker-plugin' = '--socket',
  mode: 0o660 | 0o600 | 0o666 = 0o660,
): Promise<void> {
  try {
    await mkdir(dirname(path), { recursive: true, mode: 0o755 })
    await removeStaleSocket(path)
    await listenWithMode(server, path, mode)
  } catch (thrown) {
    if (thrown instanceof SocketError) throw thrown
    throw new SocketError(
      'socket-unusable',
      `cannot listen on ${path} (${errorMessageOf(thrown)})`,
      `set ${flag} to a path that the agent can create`,
    )
  }
}

/**
 * Calls `listen` until it succeeds, and again if the socket's file is removed or replaced. `report` gets each error, and
 * undefined after each success.
 */
export function keepListening(
  server: Server,
  options: {
    readonly path: string
    readonly clock: Clock
    listen(): Promise<void>
    report(thrown: unknown): void
  },
): ReturnType<typeof runRepeatedly> {
  const { path, clock, listen, report } = options
  let ownFile: string | undefined
  return runRepeatedly(clock, async () => {
    try {
      if (server.listening) {
        if ((await identifyFile(path)) === ownFile) return checkIntervalMs
        // Closing the server removes the other socket, such as that of a managed plugin left by an installation from the image.
        server.close()
      }
      await listen()
      ownFile = await identifyFile(path)
      report(undefined)
      return checkIntervalMs
    } catch (thrown) {
      report(thrown)
      return retryMs
    }
  })
}

const identifyFile = async (path: string): Promise<string | undefined> =>
  (await lstat(path, { bigint: true }).catch(ignoreMissingFile))?.ino.toString()

/** Shorter than the 15 s for which dockerd retries a call to its driver. */
const checkIntervalMs = 5_000
const retryMs = 30_000

/** Removes a stale socket file. Rejects with a SocketError if a server is still listening on it. */
export async function removeStaleSocket(path: string): Promise<void> {
  const stats = await lstat(path).catch(ignoreMissingFile)
  if (!stats) return
  if (!stats.isSocket()) {
    throw new SocketError(
      'not-a-socket',
      `${path} exists and is not a socket`,
      'remove it or set --socket to another path',
    )
  }
  if (await hasListener(path)) {
    throw new SocketError(
      'already-running',
      `another agent already runs on ${path}`,
      'stop that one, or give this one its own --socket and --state-dir',
    )
  }
  await unlink(path)
}

export const hasListener = async (path: string): Promise<boolean> =>
  !isNoListenerError(await tryConnect(path))

/**
 * Whether a connection error proves that no server is listening. Other errors may come from a live server that is
 * frozen or has a full backlog.
 */
export const isNoListenerError = (error: unknown): boolean =>
  ['ECONNREFUSED', 'ENOENT'].includes(errorCodeOf(error))

export async function tryConnect(path: string): Promise<Error | undefined> {
  const probe = connect(path)
  const error = await once(probe, 'connect').then(() => undefined, toError)
  probe.destroy()
  return error
}

async function listenWithMode(server: Server, path: string, mode: number): Promise<void> {
  // Set the mode through the umask, so that the socket never exists with wider permissions. `listen` binds
  // synchronously, so the umask is restored before other code can create a file.
  const previousUmask = process.umask(0o777 & ~mode)
  try {
    server.listen(path)
  } finally {
    process.umask(previousUmask)
  }
  await once(server, 'listening')
}

/** Wraps a server so that `close` gives open connections a grace period. Must be called before the server listens. */
export function withGracefulClose(server: Server, clock: Clock): ClosableListener {
  const connections = new Set<Socket>()
  server.on('connection', (connection) => {
    connections.add(connection)
    connection.once('close', () => connections.delete(connection))
  })
  // Safe to ignore: an error either affects a single client or is reported by `listen`.
  server.on('error', () => {})
  return {
    async close() {
      const cancel = clock.schedule(clock.now() + closeGraceMs, () => {
        for (const connection of connections) connection.destroy()
      })
      await new Promise((resolve) => server.close(resolve))
      cancel()
    },
  }
}

export const closeGraceMs = 500

/** Resolves a group name from /etc/group, or a number, to a group id. Throws a SocketError if the name is unknown. */
export function resolveGroupId(
  group: string | undefined,
  flag: '--socket-group' | '--socket-read-group',
): number | undefined {
  if (group === undefined) return undefined
  if (/^[0-9]+$/.test(group)) return Number(group)
  for (const line of readFileSync('/etc/group', 'utf8').split('\n')) {
    const [name, , id] = line.split(':')
    if (name === group && id) return Number(id)
  }
  throw new SocketError(
    'socket-unusable',
    `/etc/group has no group ${group}`,
    `make it (groupadd ${group}), or give ${flag} the number of a group`,
  )
}

/** Changes the socket's group, so that the group's members can connect as well as the owner. */
export function setSocketGroup(path: string, group: number): void {
  try {
    chownSync(path, process.geteuid?.() ?? 0, group)
  } catch (thrown) {
    throw new SocketError(
      'socket-unusable',
      `cannot give ${path} to group ${group} (${errorMessageOf(thrown)})`,
      'run the agent as root, or as a member of that group',
    )
  }
}
