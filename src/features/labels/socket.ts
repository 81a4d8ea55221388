/** Creates the socket of the shared labels, which any container can use that mounts its directory, and no other user. */

import { chmod, mkdir, rmdir, stat } from 'node:fs/promises'
import type { Server } from 'node:net'
import { dirname, join } from 'node:path'
import { listenOnSocket, setSocketGroup } from '../../api/socket.ts'

/** With the directory mounted at /var/run, a client finds the socket where it looks for Docker's. */
export const socketName = 'docker.sock'

/** Only an agent closes the directory's parent to other users, and a boot removes both. */
export const hasBeenServed = (directory: string): Promise<boolean> =>
  stat(dirname(directory)).then(
    ({ mode }) => (mode & 0o7) === 0,
    () => false,
  )

/**
 * A mount bypasses the directory's parent. So the parent keeps the host's users out, apart from those in `group`, and a
 * container's program need not run as root. The directory is never removed, because its mounts would go stale.
 */
export async function listenInDirectory(
  server: Server,
  directory: string,
  group: number | undefined,
): Promise<void> {
  const parent = dirname(directory)
  const path = join(directory, socketName)
  // Docker creates what a container mounts, if that container starts before the agent.
  await mkdir(directory, { recursive: true })
  await rmdir(path).catch(() => undefined)
  await chmod(parent, 0o700)
  if (group !== undefined) {
    setSocketGroup(parent, group)
    await chmod(parent, 0o710)
  }
  await chmod(directory, 0o755)
  await listenOnSocket(server, path, '--socket', 0o666)
}
