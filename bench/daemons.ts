/** Runs starling, BIRD or FRR on all hosts of a cluster, each configured for speed. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { isThere } from '../setup/machine.ts'
import type { LabHost } from '../simulations/lab/host.ts'
import { ip } from '../simulations/lab/iproute.ts'
import { until } from '../simulations/lab/poll.ts'
import { withDescendants } from '../simulations/lab/processes.ts'
import { type ApiClient, connectApi } from '../src/api/client.ts'
import { firewallOfUp, owned, program, removeBridge } from './cluster.ts'

export interface Daemons {
  readonly name: string
  /** The protocol number of its routes. */
  readonly protocol: number
  /** The Debian package that is missing, if any. */
  readonly missing: string | undefined
  /** Prepares the hosts before the first start. */
  readonly prepare: (hosts: readonly LabHost[]) => Promise<void>
  /** Starts it on all hosts at once. */
  readonly start: (hosts: readonly LabHost[]) => Promise<void>
  /** Stops it and removes everything, so that the next start is a first one. */
  readonly stop: (hosts: readonly LabHost[]) => Promise<void>
  readonly pidsOf: (host: LabHost) => readonly number[]
  /** Opens a connection with which prefixes can be announced and withdrawn. */
  readonly operator: (host: LabHost) => Promise<Operator>
}

export interface Operator {
  readonly announce: (prefix: string) => void
  readonly withdraw: (prefix: string) => void
  readonly close: () => void
}

const answerMs = 10_000

export const starling: Daemons = {
  name: 'starling',
  protocol: owned,
  missing: undefined,
  prepare: async () => undefined,
  start: async (hosts) => {
    const seed = hosts[0]?.address ?? ''
    for (const host of hosts) await host.startAgent(['--seed', seed, ...firewallOfUp], program)
  },
  stop: async (hosts) => {
    await Promise.all(hosts.map((host) => host.stopAgent()))
    for (const host of hosts) {
      await rm(host.directory, { recursive: true, force: true })
      await ip(`-n ${host.namespace} route flush proto ${owned}`)
      await removeBridge(host)
    }
  },
  pidsOf: ({ agentPid = 0 }) => withDescendants(agentPid),
  operator: async ({ socket }) => {
    const client: ApiClient = await connectApi(socket)
    const call = (name: 'Announce' | 'Withdraw') => (prefix: string) =>
      void client.call(name, { prefix }, answerMs)
    return {
      announce: call('Announce'),
      withdraw: call('Withdraw'),
      close: () => client.close(),
    }
  },
}

/** Daemons with configuration files, which announce the networks of the interface `lan0`. */
abstract class Configured implements Daemons {
  abstract readonly name: string
  abstract readonly protocol: number
  abstract readonly missing: string | undefined
  readonly #running = new Map<LabHost, ChildProcess[]>()

  protected abstract configure(host: LabHost, hosts: readonly LabHost[]): Promise<void>
  abstract start(hosts: readonly LabHost[]): Promise<void>

  async prepare(hosts: readonly LabHost[]): Promise<void> {
    for (const [index, host] of hosts.entries()) {
      const { namespace, directory } = host
      // Both ends must be up, because daemons ignore an interface without a carrier.
      await ip(`-n ${namespace} link add lan0 type veth peer name lan1`)
      await ip(`-n ${namespace} link set lan1 up`)
      await ip(`-n ${namespace} link set lan0 up`)
      await ip(`-n ${namespace} address add ${subnetOf(index)} dev lan0`)
      await mkdir(directory, { recursive: true })
      await this.configure(host, hosts)
    }
  }

  async stop(hosts: readonly LabHost[]): Promise<void> {
    const all = [...this.#running.values()].flat()
    this.#running.clear()
    await Promise.all(all.map(ended))
    for (const { namespace } of hosts) {
      // Removes nexthop objects first, which also removes the routes that use them.
      await ip(`-n ${namespace} nexthop flush`)
      await ip(`-n ${namespace} route flush proto ${this.protocol}`)
    }
  }

  pidsOf = (host: LabHost): readonly number[] =>
    (this.#running.get(host) ?? []).map(({ pid = 0 }) => pid)

  /** Adds an address of a new subnet to the interface, through an `ip` process that is already running. */
  operator = async ({ namespace }: LabHost): Promise<Operator> => {
    const words = ['-n', namespace, '-force', '-batch', '-']
    const { stdin } = spawn('ip', words, { stdio: ['pipe', 'ignore', 'inherit'] })
    const report = (verb: 'add' | 'del') => (prefix: string) =>
      void stdin.write(`address ${verb} ${prefix.replace('.0/', '.1/')} dev lan0\n`)
    return { announce: report('add'), withdraw: report('del'), close: () => stdin.end() }
  }

  protected run(host: LabHost, ...words: readonly string[]): void {
    const inside = ['netns', 'exec', host.namespace, ...words]
    const child = spawn('ip', inside, { cwd: host.directory, stdio: 'ignore' })
    this.#running.set(host, [...(this.#running.get(host) ?? []), child])
  }
}

class Bird extends Configured {
  readonly name = 'BIRD (BGP)'
  readonly protocol = 12
  readonly missing = isThere('bird') ? undefined : 'bird2'

  /** A full mesh with the shortest intervals that BIRD accepts. */
  protected async configure(host: LabHost, hosts: readonly LabHost[]): Promise<void> {
    const others = hosts.filter((other) => other !== host)
    const lines = [
      `router id ${host.address};`,
      'protocol device { scan time 1; }',
      'protocol direct { ipv4; interface "lan0"; }',
      'protocol kernel { scan time 1; ipv4 { import none; export where source = RTS_BGP; }; }',
      'template bgp node {',
      `  local ${host.address} as 65000;`,
      '  direct; connect delay time 1; connect retry time 1; error wait time 1, 1;',
      '  hold time 3; keepalive time 1;',
      '  ipv4 { import all; next hop self; export where source = RTS_DEVICE; };',
      '}',
      ...others.map(({ name, address }) => {
        return `protocol bgp ${name} from node { neighbor ${address} as 65000; }`
      }),
    ]
    await writeFile(join(host.directory, 'bird.conf'), `${lines.join('\n')}\n`)
  }

  async start(hosts: readonly LabHost[]): Promise<void> {
    for (const host of hosts) this.run(host, 'bird', '-f', '-c', 'bird.conf', '-s', 'bird.ctl')
  }
}

const frrPrograms = '/usr/lib/frr'

class Frr extends Configured {
  readonly name = 'FRR (OSPF)'
  readonly protocol = 188
  readonly missing = existsSync(join(frrPrograms, 'ospfd')) ? undefined : 'frr'

  protected async configure(host: LabHost): Promise<void> {
    const { directory } = host
    const user = await userId('frr')
    // FRR drops root privileges, so the parent directory must be accessible too.
    await chmod(join(directory, '..'), 0o755)
    const files = {
      // Otherwise zebra collects changes for 10 ms.
      'zebra.conf': ['zebra work-queue 0'],
      'ospfd.conf': [
        'interface eth0',
        ' ip ospf area 0',
        ' ip ospf dead-interval minimal hello-multiplier 4',
        ' ip ospf retransmit-interval 1',
        'interface lan0',
        ' ip ospf area 0',
        ' ip ospf passive',
        'router ospf',
        ` ospf router-id ${host.address}`,
        ' timers throttle spf 0 50 500',
        ' timers throttle lsa all 0',
        ' timers lsa min-arrival 0',
      ],
    }
    for (const [name, lines] of Object.entries(files)) {
      await writeFile(join(directory, name), `${lines.join('\n')}\n`)
      await chown(join(directory, name), user, user)
    }
    await chown(directory, user, user)
  }

  async start(hosts: readonly LabHost[]): Promise<void> {
    for (const host of hosts) {
      await rm(this.#socketOf(host), { force: true })
      this.#run(host, 'zebra', '-s', '90000000')
    }
    // ospfd would try again only after 10 s if zebra were not ready.
    for (const host of hosts) {
      await until('the daemon listens', () => existsSync(this.#socketOf(host)), 60_000, {
        pauseMs: 5,
      })
      this.#run(host, 'ospfd')
    }
  }

  #run(host: LabHost, daemon: string, ...more: readonly string[]): void {
    const at = (name: string): string => join(host.directory, name)
    const files = [
      '-f',
      at(`${daemon}.conf`),
      '-i',
      at(`${daemon}.pid`),
      '-z',
      this.#socketOf(host),
    ]
    const words = [...files, '--vty_socket', host.directory, '-P', '0', ...more]
    this.run(host, join(frrPrograms, daemon), ...words)
  }

  #socketOf = ({ directory }: LabHost): string => join(directory, 'zebra.api')
}

export const bird: Daemons = new Bird()
export const frr: Daemons = new Frr()

/** Returns the first address of a host's subnet. */
const subnetOf = (index: number): string => `172.16.${4 * index}.1/22`

async function userId(name: string): Promise<number> {
  const line = (await readFile('/etc/passwd', 'utf8')).split('\n').find((each) => {
    return each.startsWith(`${name}:`)
  })
  return Number(line?.split(':')[2] ?? 0)
}

async function ended(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return
  const exit = once(child, 'exit')
  child.kill('SIGKILL')
  await exit
}
