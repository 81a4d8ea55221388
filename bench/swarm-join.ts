/** Times the commands that form a cluster beside those that form a Swarm, on hosts with Docker 28. */

import { eth0AddressIn } from '../simulations/lab/iproute.ts'
import { Lab } from '../simulations/lab/lab.ts'
import { DockerHost, makePackageAndImage } from '../test/runtimes/docker-host.ts'
import { type Figure, figure } from './benchmark.ts'

export async function timeForming(rounds: number): Promise<Figure[]> {
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  await using _lab = { [Symbol.asyncDispose]: () => lab.down() }
  await lab.up()
  const files = await makePackageAndImage(lab)
  await using hosts = new AsyncDisposableStack()
  const boot = async () => {
    const host = await DockerHost.createOn(await lab.addHost(), files, 'ufw')
    await hosts.adopt(host, () => host.remove()).boot()
    return host
  }
  const bootTwo = async () => [await boot(), await boot()] as const
  const ours = await bootTwo()
  const theirs = await bootTwo()
  for (const host of [...ours, ...theirs]) await host.sh('ufw disable')
  for (const host of ours) await host.sh('apt install ./starling_*.deb')
  const samples = new Map<string, number[]>()
  /** The host's own shell takes the time, so that entering the host does not count. */
  const time = async (what: string, host: DockerHost, script: string): Promise<string> => {
    const output = await host.sh(
      `start=$(date +%s%3N); ${script}; echo $(($(date +%s%3N) - start))`,
    )
    samples.set(what, [...(samples.get(what) ?? []), Number(output.split('\n').at(-1))])
    return output
  }
  const init = `docker swarm init --advertise-addr ${await eth0AddressIn(theirs[0].host)}
    docker network create --driver overlay --attachable swarm`
  for (let round = 0; round < rounds; round += 1) {
    const [joinLine] = /starling up --join \S+/.exec(await time('up', ours[0], 'starling up')) ?? []
    const [swarmLine] =
      /docker swarm join --token .*/.exec(await time('init', theirs[0], init)) ?? []
    await time('up --join', ours[1], `${joinLine}`)
    await time('join', theirs[1], `${swarmLine}`)
    await time('set', ours[1], 'starling set logLevel=warn')
    // The next round starts without compiled code, like a new installation.
    for (const host of ours.toReversed())
      await host.sh('starling down --delete-settings; rm -rf /var/cache/starling/*')
    for (const host of theirs.toReversed()) await host.sh('docker swarm leave --force')
  }
  const of = (what: string) => samples.get(what) ?? []
  const beside = (what: string) => ({
    against: { what: 'Swarm', samples: of(what) },
    goal: { medianMax: 2_000 },
  })
  return [
    figure('first host: up; swarm init and a network', 'ms', of('up'), beside('init')),
    figure('each other host: up --join; swarm join', 'ms', of('up --join'), beside('join')),
    figure('set', 'ms', of('set'), { goal: { medianMax: 1_000 } }),
  ]
}
