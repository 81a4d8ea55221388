/** Boots hosts that have only Docker and starling's image, and runs the lines of docs/guides/containers.md on them. */

import assert from 'node:assert/strict'
import type { LabHost } from '../../simulations/lab/host.ts'
import { DockerHost, type DockerHostKind } from './docker-host.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { eventually } from './machine.ts'

export const containersGuide = readCodeBlockFromGuide.bind(null, 'docs/guides/containers.md')

const [firstLine = ''] = containersGuide('Run the agent as a container').split('\n')
export const up: string = firstLine
export const down: string = up.replace(/up$/, 'down')
export const starling = 'docker exec starling starling'

/** `files` must include the archive of `saveImages`. */
export async function bootWithImages(
  host: LabHost,
  files: readonly string[],
  kind: DockerHostKind,
): Promise<DockerHost> {
  const machine = await DockerHost.createOn(host, files, kind)
  await machine.write('/etc/resolv.conf', '')
  // Tests restart dockerd more often than its unit allows.
  await machine.write(
    '/etc/systemd/system/docker.service.d/often.conf',
    '[Unit]\nStartLimitIntervalSec=0\n',
  )
  await machine.boot()
  await machine.sh('docker load --input images.tar; rm images.tar')
  return machine
}

/** Runs a line of `up` as an operator would: with the firewall commands that it prints. Returns the output. */
export async function upBehindFirewall(host: DockerHost, line: string): Promise<string> {
  const printed = await host.sh(`${line} --dry-run`)
  await host.sh(printed.match(/^ {4}(ufw|firewall-cmd) .*/gm)?.join('\n') ?? '')
  return host.sh(line)
}

/** Returns the line that `up` or `key rotate` has printed for the other hosts. */
export const lineForOtherHosts = (printed: string): string =>
  /^ {4}(.*)$/.exec(printed.split('\n').at(-1) ?? '')?.[1] ?? assert.fail(printed)

export const waitUntilOk = (host: DockerHost, flags = ''): Promise<string> =>
  eventually(host, `${starling} status ${flags}`, /^OK /)

/** Lists all that an installation may have made in Docker and in the kernel. */
export const inventoryOf = (host: DockerHost): Promise<string> =>
  host.sh(`docker ps -a --format '{{.Names}}'; docker volume ls -q; docker plugin ls; docker network ls --format '{{.Name}}'
    ls /run/docker/plugins; ip -brief link show type bridge | cut -d ' ' -f 1; ip route show proto 83 | cut -d ' ' -f 1
    ip -6 rule; nft --stateless list ruleset | grep -i starling || true`)

/** Tags a copy of the image that differs from it, as a new version would. With `agentSource`, its agent runs that code. */
export const deriveImage = (host: DockerHost, tag: string, agentSource = ''): Promise<string> =>
  host.sh(`id=$(docker create starling)
    echo '${agentSource}' > agent.js; [ -z '${agentSource}' ] || docker cp agent.js $id:/opt/starling/dist
    docker commit --change 'LABEL version=${tag}' $id starling:${tag}; docker rm -v $id`)
