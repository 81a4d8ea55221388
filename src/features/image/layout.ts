/** The names and paths of an installation from the image. */

import { withoutSelinuxOption } from '../../adapters/host/confinement.ts'
import { hostRoot } from '../../ports/host-path.ts'

/** True in the containers that `starling up` makes. */
export const isInInstalledContainer: boolean = hostRoot !== ''

/** The Dockerfile creates this file. */
export const imageMarkerPath = '/opt/starling/is-image'

export const agentContainerName = 'starling'
/** The old agent's container has this name until an upgrade has succeeded. */
export const previousContainerName = 'starling-previous'
/** Runs `up` and `down` with the agent's privileges. Docker allows a name only once, so it is also a lock. */
export const setupContainerName = 'starling-setup'

export const resolverContainerName = 'starling-resolver'
/** The old resolver's container has this name until the new one runs. */
export const previousResolverName = 'starling-resolver-previous'
export const resolverDirectory = '/run/starling/names'

/** Marks the containers that `starling up` has made. */
export const definitionLabel = 'org.starling.definition'

/** Maps each volume to its mount point. The state's volume has the same name as in the compose file. */
export const mountPointByVolume: ReadonlyMap<string, string> = new Map([
  ['starling', '/var/lib/starling'],
  ['starling-settings', '/etc/starling'],
])

export const defaultDockerSocket = '/run/docker.sock'
/** Where dockerd looks for the IPAM driver `starling`. The managed plugin listens here. */
export const relaySocket = '/run/docker/plugins/starling.sock'
/** Where the agent listens for the managed plugin. The file's name tells the agent the name of its driver. */
export const agentDriverSocket = '/run/starling/docker/starling.sock'
export const supervisorStateFile = '/run/starling/supervisor'

export const nativeProgramPath = (name: string): string =>
  `/opt/starling/dist/native/linux-${process.arch}/${name}`

/** Stands for `starling` in the commands that the operator types. */
export const starlingInContainer = `docker exec ${agentContainerName} starling`

export const logCommand = `docker logs ${agentContainerName}`

/** Stands for `starling` before `up` and `down`. `securityOptions` are those of `docker info`. */
export const launcherOf = (image: string, securityOptions: readonly string[]): string =>
  [
    'docker run --rm',
    ...(securityOptions.includes('name=userns') ? ['--userns host'] : []),
    ...(securityOptions.includes('name=selinux') ? [withoutSelinuxOption] : []),
    `--network host -v /var/run/docker.sock:/var/run/docker.sock ${image}`,
  ].join(' ')
