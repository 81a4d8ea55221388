/**
 * Generates the Compose file for a chaos run. Each host consists of two containers: a holder that keeps the network
 * namespace alive, and an agent that can be stopped and replaced.
 */

import { join } from 'node:path'

export interface ChaosComposeProject {
  readonly name: string
  readonly hosts: number
  /** The Docker image that the agents run. */
  readonly image: string
  /** Overrides for individual hosts, by host number. */
  readonly overrides: ReadonlyMap<number, AgentContainerOverrides>
  /** The image for the containers that hold the namespaces. It must contain `sleep`. */
  readonly pauseImage: string
  /** The directory that holds each host's /run/starling and /var/lib/starling. */
  readonly directory: string
  /** Path of libfaketime. Undefined if clocks are not changed. */
  readonly libfaketimePath: string | undefined
  readonly isEncrypted: boolean
}

export interface AgentContainerOverrides {
  /** The Docker image that this agent runs instead of the project's default. */
  readonly image?: string
  /** Additional environment variables for this agent. */
  readonly environment?: Readonly<Record<string, string>>
}

export const composeServiceOfAgent = (host: number): string => `agent${host}`
export const composeServiceOfPauseContainer = (host: number): string => `line${host}`
export const runDirectoryOf = (directory: string, host: number): string =>
  join(directory, `run${host}`)
export const stateDirectoryOf = (directory: string, host: number): string =>
  join(directory, `state${host}`)
/** The name of the file from which libfaketime reads an agent's clock offset. It is in the host's /run/starling. */
export const clockOffsetFileName = 'clock'
/** The host's address on the shared network. */
export const hostLanAddress = (host: number): string => `192.168.77.${10 + host}`

/** Returns the Compose file as JSON, which is also valid YAML. */
export function buildComposeFile(project: ChaosComposeProject): string {
  const hosts = Array.from({ length: project.hosts }, (_, host) => host)
  const services = hosts.flatMap((host) => [
    [composeServiceOfPauseContainer(host), pauseService(project, host)],
    [composeServiceOfAgent(host), agentService(project, host)],
  ])
  return JSON.stringify({
    version: '2.4',
    services: Object.fromEntries(services),
    networks: { lan: { ipam: { config: [{ subnet: '192.168.77.0/24' }] } } },
  })
}

const pauseService = ({ pauseImage }: ChaosComposeProject, host: number) => ({
  image: pauseImage,
  command: ['sleep', 'infinity'],
  // Stop with SIGKILL, because `sleep` runs as PID 1 in the container and would ignore SIGTERM.
  stop_signal: 'SIGKILL',
  networks: { lan: { ipv4_address: hostLanAddress(host), aliases: ['host'] } },
  sysctls: { 'net.ipv4.ip_forward': 1 },
})

const libfaketimeMountPath = '/usr/local/lib/libfaketime.so.1'

/** The libfaketime settings. Only the wall clock is shifted, as when someone sets the system time. */
const clockEnvironment = {
  LD_PRELOAD: libfaketimeMountPath,
  FAKETIME_TIMESTAMP_FILE: `/run/starling/${clockOffsetFileName}`,
  FAKETIME_DONT_FAKE_MONOTONIC: '1',
  FAKETIME_CACHE_DURATION: '1',
}

const agentService = (
  { image, overrides, directory, libfaketimePath, isEncrypted }: ChaosComposeProject,
  host: number,
) => ({
  image: overrides.get(host)?.image ?? image,
  network_mode: `service:${composeServiceOfPauseContainer(host)}`,
  environment: {
    STARLING_SEED: 'host',
    STARLING_NAME: `host${host}`,
    // The earlier version's image is open by default, and does not know the variable.
    ...(!overrides.get(host)?.image && { STARLING_ADMIT_ANYONE: 'true' }),
    STARLING_DISPLACED_AFTER: '3s',
    STARLING_TENURE_MS: '3s',
    STARLING_REFUSE_UNCLAIMED: 'true',
    ...(isEncrypted && { STARLING_ENCRYPT: 'required' }),
    ...(libfaketimePath === undefined ? {} : clockEnvironment),
    ...overrides.get(host)?.environment,
  },
  cap_drop: ['ALL'],
  cap_add: ['NET_ADMIN'],
  security_opt: ['no-new-privileges:true'],
  read_only: true,
  healthcheck: { disable: true },
  volumes: [
    `${runDirectoryOf(directory, host)}:/run/starling`,
    `${stateDirectoryOf(directory, host)}:/var/lib/starling`,
    ...(isEncrypted ? [`${runDirectoryOf(directory, host)}:/var/run/wireguard`] : []),
    ...(libfaketimePath === undefined ? [] : [`${libfaketimePath}:${libfaketimeMountPath}:ro`]),
  ],
  restart: 'on-failure',
})
