/** Times a stack of twelve services on three hosts, under `starling compose --cluster` and under `docker stack deploy`. */

import { installRuntimes } from '../setup/runtimes.ts'
import { Lab } from '../simulations/lab/lab.ts'
import { until } from '../simulations/lab/poll.ts'
import { ComposeLab, formCluster } from '../test/features/compose/runtimes/hosts.ts'
import { allowLogins } from '../test/features/compose/runtimes/ssh.ts'
import { formSwarm, type Hosts } from '../test/features/compose/runtimes/swarm.ts'
import { eventually } from '../test/runtimes/machine.ts'
import { type Benchmark, figure } from './benchmark.ts'

const names = Array.from({ length: 12 }, (_, at) => `s${at}`)
const commands = {
  starling: {
    up: 'starling compose --cluster -p shop -f shop.yml up -d',
    down: 'starling compose --cluster -p shop -f shop.yml down -v',
  },
  swarm: {
    up: 'docker stack deploy --resolve-image never -c shop.yml shop',
    down: 'docker stack rm shop',
  },
}
const steps = ['first deployment', 'update of all', 'update of one'] as const

export const stack: Benchmark = async ({ quick, print }) => {
  const lacking = await installRuntimes()
  if (lacking !== undefined) return { figures: [], notes: [lacking] }
  const lab = new Lab({ name: `starling-bench-${process.pid}` })
  try {
    await lab.up()
    await using site = await ComposeLab.create(lab)
    const boot = async () =>
      [await site.boot('ufw', 5), await site.boot('ufw', 5), await site.boot('ufw', 5)] as const
    print('six hosts boot')
    const hosts = { starling: await boot(), swarm: await boot() }
    await formCluster(hosts.starling)
    await allowLogins(hosts.starling[0], hosts.starling.slice(1))
    await formSwarm(hosts.swarm)
    const times = { starling: [] as number[][], swarm: [] as number[][] }
    for (let round = 0; round < (quick ? 1 : 3); round += 1)
      for (const kind of ['starling', 'swarm'] as const) {
        times[kind].push(await timeSteps(hosts[kind], commands[kind]))
        print(`${kind}: ${times[kind].at(-1)?.map(Math.round).join(', ')} ms`)
      }
    const figures = steps.map((step, at) =>
      figure(
        `${step}, until all answer`,
        'ms',
        times.starling.map((each) => each[at] ?? 0),
        {
          against: { what: 'Swarm', samples: times.swarm.map((each) => each[at] ?? 0) },
          goal: { ratioMin: 2 },
        },
      ),
    )
    return { figures, notes: [] }
  } finally {
    await lab.down()
  }
}

async function timeSteps(
  hosts: Hosts,
  { up, down }: Record<'up' | 'down', string>,
): Promise<number[]> {
  const [first] = hosts
  const times: number[] = []
  for (const versionOf of [() => 1, () => 2, (at: number) => (at === 4 ? 3 : 2)]) {
    const services = names.map((name, at) => {
      const placement = { constraints: [`node.hostname == ${hosts[at % hosts.length]?.host.name}`] }
      const script = `trap exit TERM; echo ${versionOf(at)} > /www/version; httpd -f -p 80 -h /www & wait`
      // This kernel may lack IPVS, without which Swarm's service addresses lead nowhere.
      const deploy = { placement, ...(up.startsWith('docker') && { endpoint_mode: 'dnsrr' }) }
      return [name, { image: 'stand-in', command: ['sh', '-c', script], deploy }]
    })
    await first.write('/root/shop.yml', JSON.stringify({ services: Object.fromEntries(services) }))
    const asks = names.map(
      (name, at) =>
        `until [ "$(timeout 1 wget -qO- ${name}/version)" = ${versionOf(at)} ]; do sleep .1; done`,
    )
    const askAll = `docker exec $(docker ps -qf name=shop.s0) sh -c '${asks.join('; ')}' 2> /dev/null`
    const startedAt = performance.now()
    const answered = until('all answer', () => first.succeeds(askAll), 120_000, {
      pauseMs: 200,
      pauseMsMax: 200,
    })
    const [endedAt] = await Promise.all([answered.then(() => performance.now()), first.sh(up)])
    times.push(endedAt - startedAt)
    // Swarm watches an update for 5 s.
    await first.sh('sleep 6')
  }
  await first.sh(down)
  for (const host of hosts)
    await eventually(host, 'docker network ls; docker ps -a', /^(?!.*shop)/s)
  return times
}
