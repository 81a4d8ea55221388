/** The host on which a command acts: the sockets of its Docker and its agent, and its settings for containers. */

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { access, constants, readFile } from 'node:fs/promises'
import { homedir, hostname } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { CommandError } from '../../../cli/session.ts'
import { socketPathFromEnvironment } from '../../../config/socket-path.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { hostPath } from '../../../ports/host-path.ts'
import { asStrings, parseObjectOrEmpty } from '../../../wire/files/foreign-json.ts'
import { parseResolvConf, resolvConfPath } from '../../../wire/files/resolv-conf.ts'
import { createDockerClient, type DockerClient } from '../../docker/docker-client.ts'
import { daemonJsonPath } from '../../docker/dockerd.ts'
import type { HostFacts } from '../core/plan/networks.ts'

export interface Host {
  readonly name: string
  /** True if its sockets lead through SSH. */
  readonly isRemote: boolean
  readonly dockerSocket: string
  readonly engine: DockerClient
  readonly agentSocket: string
  readSettings(): Promise<HostSettings>
  /** Says so if this user may not use the agent's socket. */
  findMissingPermission(): Promise<string | undefined>
}

export interface HostSettings extends Pick<HostFacts, 'resolver'> {
  readonly hostGateways: readonly string[] | undefined
  /** True if Docker's snap is installed, which need not mean that it runs. */
  readonly hasSnap: boolean
}

export const defaultDockerHost = 'unix:///var/run/docker.sock'

/** Returns where `docker` would connect, in the format of DOCKER_HOST. A context counts only if it leads through SSH. */
export async function findDockerEndpoint(): Promise<string> {
  const { DOCKER_HOST, DOCKER_CONTEXT, DOCKER_CONFIG = join(homedir(), '.docker') } = process.env
  const { currentContext } = parseObjectOrEmpty(
    await readOrEmpty(join(DOCKER_CONFIG, 'config.json')),
  )
  const context = DOCKER_CONTEXT || currentContext || 'default'
  if (DOCKER_HOST || context === 'default') return DOCKER_HOST || defaultDockerHost
  const words = ['context', 'inspect', '--format={{.Endpoints.docker.Host}}']
  const { stdout } = await promisify(execFile)('docker', words).catch(() => ({ stdout: '' }))
  return stdout.startsWith('ssh://') ? stdout.trim() : `the context ${context}`
}

export function localHost(endpoint: string): Host {
  const agentSocket = socketPathFromEnvironment()
  return {
    name: hostname(),
    isRemote: false,
    dockerSocket: endpoint.replace(/^unix:\/\//, ''),
    engine: createDockerClient(endpoint),
    agentSocket,
    readSettings,
    findMissingPermission: async () =>
      (await access(agentSocket, constants.W_OK).catch(errorCodeOf)) === 'EACCES'
        ? 'no permission to use the agent: run this as root, or have root run starling set socketGroup=docker'
        : undefined,
  }
}

async function readSettings(): Promise<HostSettings> {
  const daemon = parseObjectOrEmpty(await readOrEmpty(hostPath(daemonJsonPath)))
  // In the agent's container, the host's file may be a link that leads nowhere.
  const { search, options } = parseResolvConf(
    (await readOrEmpty(hostPath(resolvConfPath))) || (await readOrEmpty(resolvConfPath)),
  )
  return {
    hasSnap: existsSync(hostPath('/var/snap/docker')),
    hostGateways: asStrings(daemon['host-gateway-ips'] ?? [daemon['host-gateway-ip']]),
    resolver: {
      dns: asStrings(daemon.dns) ?? [],
      dns_search: asStrings(daemon['dns-search']) ?? search,
      dns_opt: asStrings(daemon['dns-opts']) ?? options,
    },
  }
}

const readOrEmpty = (path: string): Promise<string> =>
  readFile(path, 'utf8').catch((thrown) => {
    const code = errorCodeOf(thrown)
    if (code === 'ENOENT' || code === 'ENOTDIR') return ''
    throw new CommandError('unreadable', `cannot read ${path} (${code}): let this user read it`)
  })
