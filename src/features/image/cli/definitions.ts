/** Defines the agent's container and the setup container, in the format of Docker's API. */

import { createHash } from 'node:crypto'
import { hostname } from 'node:os'
import { defaultSettingsPath } from '../../../cli/service.ts'
import { configFileEnvVarName, environmentVariableOf } from '../../../config/names.ts'
import { clusterNameserverByFamily } from '../../../core/addresses/dns-names.ts'
import { hostRootEnvVarName } from '../../../ports/host-path.ts'
import { managedDirectoryVariable } from '../../offers.ts'
import {
  agentDriverSocket,
  defaultDockerSocket,
  definitionLabel,
  mountPointByVolume,
  nativeProgramPath,
  resolverDirectory,
  supervisorStateFile,
} from '../layout.ts'
import type { Container, Dockerd } from './dockerd.ts'

export interface Site {
  readonly image: string
  /** The path of Docker's socket on the host. */
  readonly dockerSocket: string
  /** True with `userns-remap`, where volumes belong to another user than root. */
  readonly remapsUsers: boolean
  readonly logDriver: string
}

/** `own` is the container of this process, which must be on the host's network. */
export async function readSite(
  dockerd: Dockerd,
  own: Container,
  dockerSocket: string,
): Promise<Site> {
  const { LoggingDriver, SecurityOptions } = await dockerd.info()
  return {
    image: own.Config.Image,
    dockerSocket,
    remapsUsers: SecurityOptions?.includes('name=userns') === true,
    logDriver: LoggingDriver,
  }
}

type Variables = Readonly<Record<string, string>>

/** The settings that belong to the container, and so are not in the settings file. */
export const agentVariables = (dockerSocket: string): Variables => ({
  [configFileEnvVarName]: defaultSettingsPath,
  [environmentVariableOf('dockerPlugin')]: agentDriverSocket,
  ...(dockerSocket !== defaultDockerSocket && {
    [environmentVariableOf('dockerSocket')]: dockerSocket,
  }),
})

export function defineAgentContainer(site: Site, imageId: string) {
  const shared = defineWithAgentsPrivileges(site, {
    variables: {
      ...agentVariables(site.dockerSocket),
      [managedDirectoryVariable]: resolverDirectory,
    },
    binds: writableBinds(),
  })
  return withDigest(imageId, {
    ...shared,
    // Docker has given the setup container the host's name. Sharing the host's UTS namespace would follow a change of
    // name, but Docker refuses to recreate such a container from its own description.
    Hostname: hostname(),
    Entrypoint: [nativeProgramPath('starling-supervisor'), supervisorStateFile, 'starling'],
    Cmd: ['agent'],
    HostConfig: {
      ...shared.HostConfig,
      // `always` would also restart an agent after `starling leave`.
      RestartPolicy: { Name: 'on-failure' },
      ...logSettingsOf(site),
    },
  })
}

/** NET_RAW binds an address that the host does not have. The holder then drops it, and the resolver all the others. */
export function defineResolverContainer(site: Site, imageId: string) {
  const addresses = Object.values(clusterNameserverByFamily).map(({ text }) => text)
  const node = ['node', '--max-semi-space-size=1', '--v8-pool-size=1']
  return withDigest(imageId, {
    Image: site.image,
    Entrypoint: ['starling-holder', ...addresses, '--'],
    Cmd: [...node, '/opt/starling/dist/resolver.cjs', resolverDirectory, ...addresses],
    Env: ['MALLOC_ARENA_MAX=1', 'MALLOC_TOP_PAD_=65536'],
    Healthcheck: { Test: ['NONE'] },
    HostConfig: {
      ...confinement,
      CapAdd: ['NET_RAW', 'SETUID', 'SETGID', 'KILL'],
      Binds: [`${resolverDirectory}:${resolverDirectory}:ro`],
      // In place of the image's volume.
      Tmpfs: { '/var/lib/starling': 'ro' },
      RestartPolicy: { Name: 'unless-stopped' },
      ...logSettingsOf(site),
    },
  })
}

/** Docker's default log grows without limit. */
const logSettingsOf = ({ logDriver }: Site) =>
  logDriver === 'json-file' && {
    LogConfig: { Type: logDriver, Config: { 'max-size': '10m', 'max-file': '3' } },
  }

/** The label holds a digest of the definition and the image's id, so a container is outdated if its label differs. */
function withDigest<T extends { readonly Image: string }>(imageId: string, definition: T) {
  const digest = createHash('sha256')
    .update(JSON.stringify({ ...definition, Image: imageId }))
    .digest('hex')
  return { ...definition, Labels: { [definitionLabel]: digest } }
}

export type LabelledDefinition = ReturnType<typeof withDigest>

export interface SetupTask {
  /** The program and its arguments. */
  readonly command: readonly string[]
  readonly variables: Variables
  /** The volumes to mount. Docker creates those that are missing. */
  readonly volumes: readonly string[]
  readonly isReadOnly: boolean
}

export function defineSetupContainer(site: Site, task: SetupTask): object {
  const { command, variables, volumes, isReadOnly } = task
  const binds = isReadOnly ? volumes.map((name) => `${bindOf(name)}:ro`) : writableBinds(volumes)
  const shared = defineWithAgentsPrivileges(site, { variables, binds })
  return {
    ...shared,
    Entrypoint: command,
    Labels: { [definitionLabel]: 'setup' },
    Healthcheck: { Test: ['NONE'] },
    // The output has the cluster's key.
    HostConfig: { ...shared.HostConfig, AutoRemove: true, LogConfig: { Type: 'none' } },
  }
}

/** Runs a program of the host with the right to load modules, which the agent never has. */
export const defineKernelSetupContainer = (imageId: string, words: readonly string[]): object => ({
  Image: imageId,
  Entrypoint: ['chroot', hostRoot, ...words],
  Healthcheck: { Test: ['NONE'] },
  HostConfig: {
    AutoRemove: true,
    LogConfig: { Type: 'none' },
    NetworkMode: 'host',
    UsernsMode: 'host',
    CapDrop: ['ALL'],
    CapAdd: ['NET_ADMIN', 'SYS_CHROOT', 'SYS_MODULE'],
    SecurityOpt: ['apparmor=unconfined', 'label=disable'],
    Binds: [`/:${hostRoot}`],
  },
})

const bindOf = (volume: string): string => `${volume}:${mountPointByVolume.get(volume)}`

const writableBinds = (volumes: readonly string[] = [...mountPointByVolume.keys()]): string[] => [
  ...volumes.map(bindOf),
  '/run/starling:/run/starling',
  // For wireguard-go. With `Devices`, the container would not start on a host that lacks /dev/net/tun.
  '/run/wireguard:/run/wireguard',
  '/dev/net:/dev/net',
]

const hostRoot = '/host'

const confinement = {
  NetworkMode: 'host',
  // These two override what daemon.json may set for all containers.
  UsernsMode: 'host',
  Init: false,
  ReadonlyRootfs: true,
  CapDrop: ['ALL'],
  // SELinux would deny access to the host's files, and they must not be relabelled.
  SecurityOpt: ['no-new-privileges:true', 'label=disable'],
}

/** "What it makes" in docs/reference/container.md gives the reason for each privilege. */
function defineWithAgentsPrivileges(
  { image, dockerSocket, remapsUsers }: Site,
  { variables, binds }: { readonly variables: Variables; readonly binds: readonly string[] },
) {
  const all = {
    ...variables,
    [hostRootEnvVarName]: hostRoot,
    DOCKER_HOST: `unix://${dockerSocket}`,
  }
  return {
    Image: image,
    Env: Object.entries(all).map(([name, value]) => `${name}=${value}`),
    HostConfig: {
      ...confinement,
      CapAdd: ['NET_ADMIN', 'NET_RAW', ...(remapsUsers ? ['DAC_OVERRIDE', 'CHOWN'] : [])],
      DeviceCgroupRules: ['c 10:200 rw'],
      Binds: [
        ...binds,
        `/proc/sys/net:${hostRoot}/proc/sys/net`,
        `/etc:${hostRoot}/etc:ro`,
        ...(dockerSocket.startsWith('/run/') ? [] : [`${dockerSocket}:${dockerSocket}`]),
      ],
      // Mount the directory, because a mount of Docker's socket goes stale when dockerd restarts. The mounts below it
      // are left out, or this container would keep the network namespaces of other containers alive.
      Mounts: [
        {
          Type: 'bind',
          Source: '/run',
          Target: '/run',
          ReadOnly: true,
          BindOptions: { NonRecursive: true },
        },
      ],
    },
  }
}
