/** Learns about dockerd from files, without a connection that could start it. */

import { lstat, readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { domain, nameserver } from '../../core/addresses/naming.ts'
import { objectIn } from '../../wire/files/foreign-json.ts'
import { writtenText } from '../../wire/files/text.ts'

export const daemonJson = '/etc/docker/daemon.json'

/** The file with the name of Docker's network, by which the agent knows that there was one. */
export const networkMemo = (stateDir: string): string => join(stateDir, 'docker-network')

/** The file that says which labels of each container are not its image's. */
export const labelMemo = (stateDir: string): string => join(stateDir, 'docker-labels')

/**
 * Identifies the dockerd of this network namespace by the socket that its libnetwork listens on, because that of its API
 * exists even while it is stopped. Empty if none runs.
 */
export async function dockerdInstance(): Promise<string> {
  const sockets = await readFile('/proc/net/unix', 'latin1').catch(() => '')
  return / 00010000 .* (\d+) \S*\/libnetwork\/\w+\.sock$/m.exec(sockets)?.[1] ?? ''
}

/** A rootless dockerd has a network namespace of its own, behind a NAT in user space. */
export const rootless = {
  cause:
    "rootless Docker cannot be connected, because its containers are outside the host's network",
  fix: 'use a Docker that runs as root',
} as const

/** Returns the socket of a user's own dockerd, or undefined if this process sees none. */
export async function rootlessSocket(): Promise<string | undefined> {
  const users = await readdir('/run/user').catch(() => [])
  const directories = [process.env.XDG_RUNTIME_DIR ?? [], users.map((id) => `/run/user/${id}`)]
  for (const directory of directories.flat().filter((each) => each !== '/run')) {
    const path = join(directory, 'docker.sock')
    // podman puts a link there.
    if ((await lstat(path).catch(() => undefined))?.isSocket()) return path
  }
  return undefined
}

/**
 * Returns the keys of daemon.json that give all containers the agent as resolver, or an empty text. The search domain
 * also gives away the gateway of a former subnet.
 */
export async function globalDns(gateways: readonly string[]): Promise<string> {
  const settings = objectIn(await readFile(daemonJson).then(writtenText, () => '{}'))
  const has = (key: string, texts: readonly string[]) =>
    [settings[key]].flat().some((value) => texts.includes(String(value)))
  const addresses = [nameserver[4].text, nameserver[6].text, ...gateways]
  if (!has('dns', addresses) && !has('dns-search', [domain])) return ''
  const keys = ['dns', 'dns-search', 'dns-opts'].filter((key) => key in settings)
  return keys.map((key) => `"${key}"`).join(', ')
}
