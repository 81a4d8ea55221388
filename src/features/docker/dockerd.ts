/** Inspects dockerd through files only, because connecting to its socket could start it. */

import { lstat, readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { clusterDomain, clusterNameserverByFamily } from '../../core/addresses/dns-names.ts'
import { hostPath } from '../../ports/host-path.ts'
import { parseObjectOrEmpty } from '../../wire/files/foreign-json.ts'
import { decodeText } from '../../wire/files/text.ts'

export const daemonJsonPath = '/etc/docker/daemon.json'

/** The file that stores the name of the Docker network, so that the agent can detect the network's removal. */
export const networkNameFilePath = (stateDir: string): string => join(stateDir, 'docker-network')

/** The file that records which labels are each container's own, rather than inherited from its image. */
export const containerLabelsFilePath = (stateDir: string): string => join(stateDir, 'docker-labels')

/**
 * Identifies the running dockerd by the inode of its libnetwork socket, or returns an empty string if none is running.
 * The API socket is no use here, because it exists even while dockerd is stopped.
 */
export async function readDockerdInstanceId(): Promise<string> {
  const sockets = await readFile('/proc/net/unix', 'latin1').catch(() => '')
  return / 00010000 .* (\d+) \S*\/libnetwork\/\w+\.sock$/m.exec(sockets)?.[1] ?? ''
}

/** Returns undefined outside a container. The host name does not tell, because it may be the host's. */
export async function readOwnContainerId(): Promise<string | undefined> {
  const mounts = await readFile('/proc/self/mountinfo', 'utf8')
  return /\/([0-9a-f]{64})\/(hostname|hosts|resolv\.conf) \/etc\//.exec(mounts)?.[1]
}

/** True if dockerd runs, or is about to. podman may put a symbolic link in the place of Docker's socket. */
export const hasDocker = async (socket = '/run/docker.sock'): Promise<boolean> =>
  (await lstat(socket).catch(() => undefined))?.isSocket() || (await readDockerdInstanceId()) !== ''

/** The message for rootless Docker, which runs in its own network namespace behind a user-space NAT. */
export const rootlessDockerMessage = {
  cause:
    "rootless Docker cannot be connected, because its containers are outside the host's network",
  fix: 'use a Docker that runs as root',
} as const

/** Returns the socket path of a rootless dockerd, or undefined if none is visible to this process. */
export async function findRootlessDockerSocket(): Promise<string | undefined> {
  const users = await readdir('/run/user').catch(() => [])
  const directories = [process.env.XDG_RUNTIME_DIR ?? [], users.map((id) => `/run/user/${id}`)]
  for (const directory of directories.flat().filter((each) => each !== '/run')) {
    const path = join(directory, 'docker.sock')
    // podman may put a symbolic link at this path. Use `lstat`, so that the link is not mistaken for Docker's socket.
    if ((await lstat(path).catch(() => undefined))?.isSocket()) return path
  }
  return undefined
}

/**
 * Returns the names of the DNS options in Docker's daemon.json, but only if they point all containers at the agent:
 * - `dns` contains a cluster nameserver or one of this host's `gateways`, or
 * - `dns-search` contains the cluster's domain.
 */
export async function findDaemonWideDnsSettings(
  gateways: readonly string[],
): Promise<string | undefined> {
  const settings = parseObjectOrEmpty(
    await readFile(hostPath(daemonJsonPath)).then(decodeText, () => '{}'),
  )
  const has = (key: string, texts: readonly string[]) =>
    [settings[key]].flat().some((value) => texts.includes(String(value)))
  const addresses = [
    clusterNameserverByFamily[4].text,
    clusterNameserverByFamily[6].text,
    ...gateways,
  ]
  if (!has('dns', addresses) && !has('dns-search', [clusterDomain])) return undefined
  const keys = ['dns', 'dns-search', 'dns-opts'].filter((key) => key in settings)
  return keys.map((key) => `"${key}"`).join(', ')
}
