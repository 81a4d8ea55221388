/** Runs one file under a real Swarm and under starling on the same hosts, and compares what their containers see. */

import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import { poll } from '../../../../simulations/lab/poll.ts'
import type { DockerHost } from '../../../runtimes/docker-host.ts'

export type Hosts = readonly [DockerHost, ...DockerHost[]]

export async function formSwarm([manager, ...workers]: Hosts): Promise<void> {
  for (const host of [manager, ...workers])
    await host.sh('ufw allow 2377/tcp; ufw allow 7946; ufw allow 4789/udp')
  const printed = await manager.sh(`docker swarm init --advertise-addr ${manager.host.address}`)
  for (const host of workers)
    await host.sh(/docker swarm join --token .*/.exec(printed)?.[0] ?? 'false')
}

/** A container ends with the code that is written to this file, once. */
export const exitFile = '/dev/shm/exit'
export const obedient = {
  image: 'stand-in',
  command: [
    ...['sh', '-c'],
    `trap exit TERM; until [ -s ${exitFile} ]; do sleep .5; done; code=$$(cat ${exitFile}); rm ${exitFile}; exit $$code`,
  ],
}

interface Container {
  readonly Id: string
  readonly State: { readonly Health?: { readonly Status: string } }
  readonly Config: { readonly Labels: Record<string, string>; readonly Env: string[] | null }
  readonly HostConfig: Record<string, unknown>
}

/** The two copies of a file have the names `swarm` and `ours`. */
export async function listStack(hosts: Hosts, stack: 'swarm' | 'ours') {
  const label = stack === 'swarm' ? 'com.docker.stack.namespace' : 'com.docker.compose.project'
  const lists = hosts.map(async (host) => {
    const { stdout } = await host.tryScript(
      `docker ps -qf label=${label}=${stack} | xargs -r docker inspect`,
    )
    return (JSON.parse(stdout || '[]') as Container[]).map((each) => {
      const { Labels } = each.Config
      const service =
        Labels['com.docker.compose.service'] ??
        Labels['com.docker.swarm.service.name']?.slice('swarm_'.length)
      return { ...each, host, service }
    })
  })
  return (await Promise.all(lists)).flat()
}

/** `placed` are the services whose hosts the file decides. */
export interface Subject {
  readonly services: readonly string[]
  readonly placed: readonly string[]
}

async function observe(hosts: Hosts, stack: 'swarm' | 'ours', { services, placed }: Subject) {
  const all = await listStack(hosts, stack)
  // Unlike in Swarm, a service keeps its address while it has no containers.
  const hasEnded = (name: string) =>
    services.includes(name) && !all.some(({ service }) => service === name)
  const names = services
    .flatMap((name) => [name, `${stack}_${name}`])
    .flatMap((name) => [name, `tasks.${name}`])
    .filter((name) => !hasEnded(name))
  const count = `for name in ${names.join(' ')}; do echo $name=$(getent ahostsv4 $name | grep -c STREAM); done`
  const seen: Record<string, unknown> = {}
  for (const name of services) {
    const own = all.filter(({ service }) => service === name)
    const [first] = own
    // A proxy reads a service's labels from Swarm, and from the containers otherwise.
    const labels =
      stack === 'ours'
        ? first?.Config.Labels
        : first && {
            ...first.Config.Labels,
            ...JSON.parse(
              await hosts[0].sh(`docker service inspect -f '{{json .Spec.Labels}}' swarm_${name}`),
            ),
          }
    const lookups = await first?.host.tryScript(`docker exec ${first.Id} bash -c '${count}'`)
    seen[name] = {
      containers: own
        .map(({ host }) => (placed.includes(name) ? host.host.name : 'anywhere'))
        .sort(),
      health: own.map(({ State }) => State.Health?.Status).sort(),
      labels: Object.entries(labels ?? {})
        .filter(([key]) => !/^(com\.docker\.|starling)/.test(key))
        .sort(),
      variables: own
        .map(({ Config }) => (Config.Env ?? []).toSorted().join().replaceAll(`${stack}_`, ''))
        .sort(),
      limits: ['Memory', 'NanoCpus', 'MemoryReservation'].map((key) => first?.HostConfig[key]),
      addresses: lookups?.stdout.replaceAll(`${stack}_`, 'STACK_').split('\n'),
    }
  }
  return seen
}

/** Both need some time after each change, so it waits until they agree. */
export async function assertSameAsSwarm(hosts: Hosts, subject: Subject): Promise<void> {
  let seen: unknown[] = []
  const agree = async () => {
    seen = await Promise.all([observe(hosts, 'ours', subject), observe(hosts, 'swarm', subject)])
    return isDeepStrictEqual(seen[0], seen[1])
  }
  await poll(agree, 60_000)
  assert.deepEqual(seen[0], seen[1])
}
