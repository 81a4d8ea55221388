/** Tells which path a connection takes, by a rule of the operator that records the ports of the packets that it sees. */

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from '../../../simulations/lab/host.ts'
import { runInNamespace } from '../../../simulations/lab/iproute.ts'
import { until } from '../../e2e/lab.ts'
import { type Connection, progressOf, waitForProgress } from './talker.ts'

export const nft = (host: Pick<LabHost, 'namespace'>, script: string): Promise<string> =>
  runInNamespace(host.namespace, 'nft', script)

/** The ports expire, because flushing their set would be a change of the firewall, which ends all flows. */
const memoryMs = 1_000

/**
 * Also makes the host as strict as a firewall can be: it drops what conntrack has forgotten or finds out of order. The
 * rule with a label gives every connection room for one, even if it begins while the flowtable is being replaced.
 */
export async function addObserver(host: LabHost): Promise<void> {
  await nft(
    host,
    `table inet observer {
      set ports { typeof th sport; flags dynamic, timeout; timeout ${memoryMs}ms; }
      chain forward {
        type filter hook forward priority 0
        ct label 1 counter
        meta l4proto tcp ct state invalid drop
        meta l4proto { tcp, udp } update @ports { th sport } update @ports { th dport }
      }
    }`,
  )
  await runInNamespace(host.namespace, 'sysctl', '-w', 'net.netfilter.nf_conntrack_tcp_loose=0')
}

/** Waits until the connections carry data both ways, and no host's rules see a packet of them. */
export async function waitUntilOffloaded(
  hosts: readonly LabHost[],
  connections: readonly Connection[],
): Promise<void> {
  let seen: string[] = []
  const isUnseen = async () => {
    seen = await connectionsSeenByRules(hosts, connections)
    return seen.length === 0
  }
  // A flow can begin before its container's MAC address is known, and then waits for the next flowtable.
  await until(() => `the fast path takes ${seen.join(', ')}`, isUnseen, 45_000)
}

export async function assertOnOrdinaryPath(
  hosts: readonly LabHost[],
  connections: readonly Connection[],
): Promise<void> {
  await waitForProgress(connections)
  const seen = await connectionsSeenByRules(hosts, connections)
  assert.deepEqual(
    seen,
    hosts.flatMap(({ name }) => connections.map((each) => `${name}: ${each}`)),
  )
}

/** Asserts that nothing passes from two seconds after now. */
export async function assertEndWithinTwoSeconds(connections: readonly Connection[]): Promise<void> {
  await sleep(2_000)
  const before = await progressOf(connections)
  await sleep(1_000)
  assert.deepEqual(await progressOf(connections), before)
}

async function connectionsSeenByRules(
  hosts: readonly LabHost[],
  connections: readonly Connection[],
): Promise<string[]> {
  await sleep(memoryMs)
  await waitForProgress(connections)
  const seen: string[] = []
  for (const host of hosts) {
    const ports = new Set((await nft(host, 'list set inet observer ports')).match(/\d+/g))
    const here = connections.filter(({ request }) => ports.has(`${request.port}`))
    seen.push(...here.map((each) => `${host.name}: ${each}`))
  }
  return seen
}
