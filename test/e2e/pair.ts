/** Provides two dual-stack hosts with one container each, and helpers that make real connections between namespaces. */

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { promisify } from 'node:util'
import type { Container } from '../../simulations/lab/container.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import { stopProcess } from '../../simulations/lab/programs.ts'
import { fetchOwnSubnets, statusOf, until, waitUntilReady } from './lab.ts'

export interface HostWithContainer {
  readonly host: LabHost
  readonly container: Container
  /**
   * Returns the address at offset `offset` in the host's container subnet. Offset 1 is the host's bridge, and 9 is the
   * container.
   */
  at(family: 4 | 6, offset: number): string
}

export const dualStackPoolFlags = ['--pool', '172.16.0.0/12', '--pool', 'fd00:10::/48']

/**
 * Starts two hosts, on LAN 1 and on `lan`, and waits until their containers can reach each other. With `underlay: 6`
 * the hosts have no IPv4 addresses.
 */
export async function startHostPair(
  lab: Lab,
  {
    lan = 2,
    underlay = 4,
    options = [] as readonly string[],
    program = undefined as string | undefined,
  } = {},
): Promise<[HostWithContainer, HostWithContainer]> {
  for (const each of new Set([1, lan])) await lab.addLan(each)
  const hosts = [await lab.addHost(), await lab.addHost()] as const
  const seed = underlay === 4 ? '10.1.0.71' : 'fd00:1::71'
  for (const host of hosts) {
    await lab.moveToLan(host, host === hosts[0] ? 1 : lan)
    if (underlay === 6) await ip(`-n ${host.namespace} -4 addr flush dev eth0`)
    await host.startAgent(['--seed', seed, ...dualStackPoolFlags, ...options], program)
  }
  await waitUntilReady(hosts)
  const near = await addContainerTo(hosts[0])
  const far = await addContainerTo(hosts[1])
  for (const family of [4, 6] as const)
    await until('packets pass', () => canPing(near, far, family))
  return [near, far]
}

export const canPing = async (
  from: HostWithContainer,
  to: HostWithContainer,
  family: 4 | 6 = 4,
): Promise<boolean> => (await from.container.ping(to.at(family, 9), 1)).received === 1

export async function addContainerTo(host: LabHost): Promise<HostWithContainer> {
  const [four = '', six = ''] = await fetchOwnSubnets(host)
  const at = (family: 4 | 6, offset: number) =>
    (family === 4 ? four : six).replace(/0?\/\d+$/, `${offset}`)
  const container = await host.addContainer(`${at(4, 9)}/22`, at(4, 1))
  await ip(`-n ${container.namespace} addr add ${at(6, 9)}/64 dev eth0 nodad`)
  await ip(`-n ${container.namespace} -6 route add default via ${at(6, 1)}`)
  return { host, container, at }
}

interface InNamespace {
  readonly namespace: string
}

const nodeScriptArgs = ({ namespace }: InNamespace, script: string) => [
  'netns',
  'exec',
  namespace,
  process.execPath,
  '-e',
  script,
]

const runNodeScript = async (place: InNamespace, script: string): Promise<string> =>
  (
    await promisify(execFile)('ip', nodeScriptArgs(place, script), { timeout: 30_000 })
  ).stdout.trim()

/** Listens on a TCP and UDP port, and records the source address of each connection and datagram. */
export async function listenAndRecordSourceAddresses(
  server: InNamespace,
  port = 9000,
): Promise<{ sources: string[] } & Disposable> {
  const script = `const report = (address) => process.send(address.replace('::ffff:', ''))
    dgram.createSocket('udp6', (_, { address }) => report(address)).bind(${port})
    net.createServer((socket) => { report(socket.remoteAddress); socket.end() }).listen(${port}, () => report(''))
    process.on('disconnect', process.exit)`
  const child = spawn('ip', nodeScriptArgs(server, script), {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  })
  await once(child, 'message')
  const sources: string[] = []
  child.on('message', (source) => sources.push(String(source)))
  return { sources, [Symbol.dispose]: () => void child.kill() }
}

/** Opens `count` TCP connections in turn. Rejects unless all succeed. */
export const openTcpConnections = (
  client: InNamespace,
  to: string,
  { count = 1, from = '' } = {},
) =>
  runNodeScript(
    client,
    `const next = (left) => left && net.connect({ host: '${to}', port: 9000, localAddress: '${from}' })
      .setTimeout(4000, () => process.exit(1)).on('close', () => next(left - 1))
    next(${count})`,
  )

export const sendUdpPacket = (
  sender: InNamespace,
  to: string,
  { from = '', fromPort = 0, port = 9000, text = 'x' } = {},
) =>
  runNodeScript(
    sender,
    `const socket = dgram.createSocket('udp${to.includes(':') ? 6 : 4}')
    socket.bind(${fromPort}, '${from}', () => socket.send(Buffer.from(${JSON.stringify(text)}, 'latin1'), ${port}, '${to}', () => socket.close()))`,
  )

/**
 * Sends 10 MB over TCP in each direction, between a client in `from` and a server that it starts in `to`. `address` is
 * the server's address. Rejects unless all data arrives.
 */
export async function transferBulkData(
  from: InNamespace,
  to: InNamespace,
  address: string,
): Promise<void> {
  const take = `let left = 1e7; const data = Buffer.alloc(left)
    const take = (socket, done) => socket.on('data', ({ length }) => (left -= length) === 0 && done())`
  const serve = `${take}
    net.createServer((socket) => take(socket, () => socket.end(data))).listen(9001, () => process.send(''))
    process.on('disconnect', process.exit)`
  const server = spawn('ip', nodeScriptArgs(to, serve), {
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
  })
  try {
    await once(server, 'message')
    await runNodeScript(
      from,
      `${take}; process.exitCode = 1; take(net.connect(9001, '${address}'), () => process.exit(0)).write(data)`,
    )
  } finally {
    await stopProcess(server, 'SIGKILL')
  }
}

/** Resolves when `status` is OK on all hosts, with routes of both families to all others. */
export function waitUntilAllHealthy({ hosts }: Pick<Lab, 'hosts'>): Promise<unknown> {
  let faults: string[] = []
  const faultsOf = async (host: LabHost): Promise<string[]> => {
    const status = await statusOf(host)
    if (!status) return [`${host.name} does not answer`]
    const { routes, convergence, problems } = status
    return [
      ...(routes.wanted === 2 * (hosts.length - 1) ? [] : [`${routes.wanted} routes`]),
      ...(convergence.converged ? [] : [JSON.stringify(convergence)]),
      ...problems.map(({ message }) => message),
    ].map((fault) => `${host.name}: ${fault}`)
  }
  const isOk = async () => {
    faults = (await Promise.all(hosts.map(faultsOf))).flat()
    return faults.length === 0
  }
  return until(() => ['status is OK', ...faults].join('\n'), isOk, 60_000)
}
