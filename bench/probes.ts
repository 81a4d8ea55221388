/** Measures what probing costs an idle agent, beside agents that do not probe because they have no bridge. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from '../simulations/lab/host.ts'
import { ip } from '../simulations/lab/iproute.ts'
import { preciseCpuTimeMs } from '../simulations/lab/processes.ts'
import { Lab } from '../simulations/lab/topology.ts'
import { median } from '../simulations/statistics.ts'
import { type Benchmark, figure } from './benchmark.ts'
import { program } from './cluster.ts'

/** Each kind of network, as a rule for the hosts' firewalls. */
const networks = {
  'direct paths': undefined,
  'paths that fell back to the tunnel': '-t raw -A PREROUTING -i eth0 -s 172.16.0.0/12 -j DROP',
}

export const probes: Benchmark = async ({ quick, hosts = quick ? 2 : 5, print }) => {
  const [warmMs, forMs] = quick ? [0, 1_000] : [90_000, 180_000]
  print(`three clusters of ${hosts} hosts side by side, for ${(warmMs + forMs) / 1_000} s`)
  const labs: Lab[] = []
  const start = async (options: readonly string[], rule?: string): Promise<void> => {
    const lab = new Lab({ name: `starling-bench-${process.pid}-${labs.length}` })
    labs.push(lab)
    await lab.up()
    while (lab.hosts.length < hosts) {
      const host = await lab.addHost()
      if (rule) await ip(`netns exec ${host.namespace} iptables ${rule}`)
      await host.startAgent(['--seed', lab.hosts[0]?.address ?? '', ...options], program)
      await host.waitForNote('claim-confirmed')
    }
  }
  try {
    await start(['--bridge', 'none'])
    for (const rule of Object.values(networks)) await start([], rule)
    await sleep(warmMs)
    const shareOf = async ({ agentPid = 0 }: LabHost): Promise<number> => {
      const before = preciseCpuTimeMs(agentPid)
      await sleep(forMs)
      return (100 * (preciseCpuTimeMs(agentPid) - before)) / forMs
    }
    const [without = [], ...shares] = await Promise.all(
      labs.map((lab) => Promise.all(lab.hosts.map(shareOf))),
    )
    const figures = Object.keys(networks).map((name, at) =>
      figure(
        `more CPU with ${name}`,
        '%',
        (shares[at] ?? []).map((share) => share - median(without)),
        { goal: { medianMax: 0.1 } },
      ),
    )
    return {
      figures: [figure('idle CPU without probes', '%', without), ...figures],
      notes: ['includes the checks of the firewall'],
    }
  } finally {
    for (const lab of labs) await lab.down()
  }
}
