/** Puts real agents among the nodes that a few processes play on another host. */

import { join } from 'node:path'
import type { LabHost } from '../simulations/lab/host.ts'
import { LineBasedProcess } from '../simulations/lab/line-program.ts'
import { until } from '../simulations/lab/poll.ts'
import { loadOrCreateIdentity } from '../src/adapters/store/identity.ts'
import { subnetAt } from '../src/core/ip/pool.ts'
import { firewallOfUp } from './cluster.ts'
import { type CrowdNodes, network, playedAddress } from './crowd-nodes.ts'

const player = new URL('./crowd-player.ts', import.meta.url).pathname

export interface Players extends AsyncDisposable {
  send(line: string): void
}

/** The last of `hosts` is the stage. The others get the last subnets, if their agents start in turn. */
export async function startPlayers(
  hosts: readonly LabHost[],
  nodes: CrowdNodes,
  count: number,
): Promise<Players> {
  const stage = hosts.at(-1)
  if (!stage) throw new Error('a cluster has a host')
  for (const local of [network, nodes.pool.prefix.text])
    await stage.ip(`route replace local ${local} dev lo`)
  for (const [at, { address }] of hosts.slice(0, -1).entries())
    await stage.ip(
      `route replace ${subnetOf(nodes, nodes.late.at(-1) ?? nodes.played.length + at)} via ${address}`,
    )
  const words = [process.execPath, player, JSON.stringify(nodes.shape), `${count}`]
  const all = await Promise.all(
    Array.from({ length: count }, (_, at) =>
      LineBasedProcess.startInNamespace(stage.namespace, [...words, `${at}`]),
    ),
  )
  return {
    send(line) {
      for (const each of all) each.send(line)
    },
    async [Symbol.asyncDispose]() {
      await Promise.all(all.map((each) => each.stop()))
    },
  }
}

const subnetOf = ({ pool }: CrowdNodes, index: number): string => subnetAt(pool, BigInt(index)).text

/** Gives the host the identity of a real node, and returns the options with which its agent joins. */
export async function enlist(
  host: LabHost,
  { real, pool }: CrowdNodes,
  which = 0,
): Promise<string[]> {
  const keys = real[which]
  if (!keys) throw new Error(`no real node ${which}`)
  await loadOrCreateIdentity(join(host.directory, 'state'), () => keys.seed)
  // The seed is its neighbour on the ring.
  const seed = ['--seed', playedAddress(0)]
  return [
    ...seed,
    ...firewallOfUp,
    '--pool',
    pool.prefix.text,
    '--prefix-length',
    `${pool.subnetLength}`,
  ]
}

/** Figures count only for an agent that takes the played nodes for a healthy cluster. */
export async function wellOff(host: LabHost): Promise<void> {
  const isWell = async () => {
    const status = await host.callApi('Status').catch(() => undefined)
    return status?.convergence.converged && status.problems.length === 0
  }
  await until(() => `the agent is well\n${host.logTail()}`, isWell)
}
