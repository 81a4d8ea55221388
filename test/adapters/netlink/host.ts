/**
 * Sets up this process's network namespace as a test host with one uplink. The `ip` command acts as another program
 * that changes routes.
 */

import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { promisify } from 'node:util'
import { until } from '../../../simulations/lab/poll.ts'
import { NetlinkKernel } from '../../../src/adapters/netlink/kernel.ts'
import { NetlinkRequestSocket } from '../../../src/adapters/netlink/netlink-request-socket.ts'
import { NetlinkRouteWriter } from '../../../src/adapters/netlink/route-writer.ts'
import type { UplinkOptions } from '../../../src/adapters/netlink/uplink.ts'
import { type Address, parseAddress } from '../../../src/core/ip/address.ts'
import { type Prefix, parsePrefix } from '../../../src/core/ip/prefix.ts'
import type { RouteChange, RouteChangeResult, RouteKey } from '../../../src/core/kernel/route.ts'
import type { Kernel, RoutesOfInterest } from '../../../src/ports/kernel.ts'
import type {
  ExternalRoute,
  KernelFixture,
  OutOfBandNetworkChanges,
} from '../../conformance/kernel.ts'

const execute = promisify(execFile)

export const uplinkName = 'uplink0'
export const routesOfInterestInTests: RoutesOfInterest = {
  table: 254,
  protocol: 83,
  interest: [parsePrefixOrThrow('172.16.0.0/12'), parsePrefixOrThrow('fd00:10::/40')],
}

/** Runs one `ip` command. If it fails, rejects with its message. */
export async function ip(command: string): Promise<string> {
  return (await execute('ip', command.split(' '))).stdout
}

/** Simulates another program that writes routes with the given route protocol, as fast as the adapter does. */
export class ExternalRouteWriter {
  readonly #socket = new NetlinkRequestSocket(512)
  readonly #writer: NetlinkRouteWriter

  constructor(protocol: number) {
    this.#writer = new NetlinkRouteWriter(this.#socket, {
      table: routesOfInterestInTests.table,
      protocol,
    })
  }

  async write(changes: readonly RouteChange[]): Promise<readonly RouteChangeResult[]> {
    return (await this.#writer.write(changes)).results
  }

  stop(): Promise<void> {
    return this.#socket.close()
  }
}

/** Returns the pid of the monitor, the child process that reads the kernel's notifications. */
export function kernelMonitorPid(parent = process.pid): number | undefined {
  const children = readFileSync(`/proc/${parent}/task/${parent}/children`, 'utf8').split(' ')
  const pid = children.find((child) => child !== '' && isKernelMonitorProcess(child))
  return pid === undefined ? undefined : Number(pid)
}

export function isKernelMonitorProcess(pid: number | string): boolean {
  try {
    return (
      readFileSync(`/proc/${pid}/cmdline`, 'utf8').match(/starling-monitor|monitor-child/) !== null
    )
  } catch (thrown) {
    if ((thrown as { code?: unknown }).code === 'ENOENT') return false
    if ((thrown as { code?: unknown }).code === 'ESRCH') return false
    throw thrown
  }
}

/** Returns the prefix and metric of `count` /32 routes, all inside the range that the kernel adapter watches. */
export function makeSingleAddressRouteKeys(count: number, metric = 0): RouteKey[] {
  return Array.from({ length: count }, (_, i) => ({
    prefix: parsePrefixOrThrow(`172.${16 + (i >> 16)}.${(i >> 8) & 255}.${i & 255}/32`),
    metric,
  }))
}

/** Waits until a condition holds. It polls often, because kernel state is cheap to read. */
export const eventually = (
  what: string,
  condition: () => boolean | Promise<boolean>,
): Promise<true> => until(what, condition, 60_000, { pauseMs: 5 })

/** Runs many `ip` commands in one batch, and ignores those that fail. */
export async function runIpBatchIgnoringErrors(
  commands: readonly string[],
  family: 4 | 6 = 4,
): Promise<void> {
  const running = execute('ip', [`-${family}`, '-force', '-batch', '-'])
  running.child.stdin?.end(`${commands.join('\n')}\n`)
  await running.catch((thrown: unknown) => {
    // With -force, `ip` exits with 1 if any command failed.
    if ((thrown as { code?: unknown }).code !== 1) throw thrown
  })
}

/**
 * Creates the test host, after cleaning up from earlier tests. `reader` selects the program that receives kernel
 * notifications (see `NetlinkOptions`).
 */
export async function makeKernelFixture(
  uplink: Partial<UplinkOptions> = {},
  reader?: string,
): Promise<KernelFixture> {
  await removeHost()
  await ip('link set lo up')
  await ip(`link add ${uplinkName} type veth peer name ${uplinkName}p`)
  await ip(`link set ${uplinkName}p up`)
  await ip(`link set ${uplinkName} up`)
  await ip(`address add 10.0.1.70/24 dev ${uplinkName}`)
  await ip(`address add fd00:1::70/64 dev ${uplinkName} nodad`)
  const kernel = makeKernel(uplink, reader)
  return {
    kernel,
    externalEditor,
    linkName: uplinkName,
    stop: async () => {
      await kernel.stop()
      await removeHost()
    },
  }
}

export function makeKernel(uplink: Partial<UplinkOptions> = {}, monitorPath?: string): Kernel {
  return new NetlinkKernel({
    monitorPath,
    node: 'test',
    scope: routesOfInterestInTests,
    uplink: {
      nextHops: [],
      bridge: 'starling0',
      resolveSeedAddresses: () => Promise.resolve([]),
      ...uplink,
    },
  })
}

async function removeHost(): Promise<void> {
  const links = JSON.parse(await ip('-json link')) as { ifname: string }[]
  for (const name of [uplinkName, 'starling0', 'other0']) {
    if (links.some(({ ifname }) => ifname === name)) await ip(`link del ${name}`)
  }
  // Flushing fails if the routing table is empty, because the kernel then has no such table. Use a batch, which
  // ignores failures.
  for (const family of [4, 6] as const) {
    await runIpBatchIgnoringErrors(
      [`route flush table main proto ${routesOfInterestInTests.protocol}`],
      family,
    )
  }
}

const externalEditor: OutOfBandNetworkChanges = {
  addRoute: async (route) => void (await ip(`route add ${formatRouteArgs(route)}`)),
  removeRoute: async (route) => void (await ip(`route del ${formatRouteArgs(route)}`)),
  setLink: async (name, state) => void (await ip(`link set ${name} ${state}`)),
  addAddress: async (name, text) => void (await ip(`address add ${text} dev ${name}`)),
  removeAddress: async (name, text) => void (await ip(`address del ${text} dev ${name}`)),
  setRule: async (table, state) =>
    void (await ip(`rule ${state === 'present' ? 'add' : 'del'} priority 100 lookup ${table}`)),
  addNexthopRoute: async (prefix, id) => {
    await ip(`nexthop add id ${id} via 10.0.1.80 dev ${uplinkName}`)
    await ip(`route add ${prefix} nhid ${id}`)
  },
  removeNexthopObject: async (id) => void (await ip(`nexthop del id ${id}`)),
  setCarrier: async (state) =>
    void (await ip(`link set ${uplinkName}p ${state === 'on' ? 'up' : 'down'}`)),
  switchForwardingOff: async () => {
    writeFileSync('/proc/sys/net/ipv4/ip_forward', '1')
    writeFileSync('/proc/sys/net/ipv4/ip_forward', '0')
  },
}

function formatRouteArgs({ prefix, via, metric, protocol, table }: ExternalRoute): string {
  const number = protocol === 'ours' ? routesOfInterestInTests.protocol : 'static'
  return `${prefix} via ${via} proto ${number}${metric === undefined ? '' : ` metric ${metric}`}${table === undefined ? '' : ` table ${table}`}`
}

export function parsePrefixOrThrow(text: string): Prefix {
  const parsed = parsePrefix(text)
  if (!parsed) throw new Error(`not a prefix: ${text}`)
  return parsed
}

export function parseAddressOrThrow(text: string): Address {
  const parsed = parseAddress(text)
  if (!parsed) throw new Error(`not an address: ${text}`)
  return parsed
}
