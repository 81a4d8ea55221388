/**
 * Checks whether on-link addresses answer ARP or NDP, by sending them packets and reading the kernel's neighbour
 * table.
 */

import { createSocket, type Socket } from 'node:dgram'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Address } from '../../core/ip/address.ts'
import type {
  NeighbourProbeResults,
  NeighbourQuery,
  NeighbourScanResult,
} from '../../core/kernel/route.ts'
import type { KernelReader } from './kernel-reader.ts'
import { neighbourState } from './rtnetlink.ts'

/**
 * How long to wait for a probed neighbour to respond. This must outlast the kernel's own reachability check, which
 * waits 5 s after a stale neighbour entry is used and then sends three solicitations.
 */
const probeTimeoutMs = 12_000
const pollIntervalMs = 1_000
/**
 * A neighbour counts as unresponsive if its MAC address stays unresolved for this long. The kernel's FAILED state is
 * unreliable, because every new packet resets it.
 */
const unresolvedMsMax = 4_000
/**
 * Probe packets go to UDP port 9 (discard). Their only purpose is to make the kernel resolve the neighbour's MAC
 * address.
 */
const discardPort = 9
/**
 * The send buffer size, enough for about 500 packets. Packets stay in the buffer until their neighbour is resolved, and
 * a full buffer would block further probes.
 */
const sendBufferBytes = 212_992
/**
 * How long to wait for replies after each round of scanning the bridge for neighbours. Containers reply within the
 * first round. The second round helps if the neighbour table was flushed at startup, and the third allows for slow
 * virtual machines.
 */
const scanWaitsMs = [5, 10, 500]

export function probeNeighbours(
  queries: readonly NeighbourQuery[],
  reader: KernelReader,
): Promise<NeighbourProbeResults> {
  return withSenders(queries, reader, (askable) => probeUntilDecided(askable, reader))
}

export function scanBridgeNeighbours(
  queries: readonly NeighbourQuery[],
  reader: KernelReader,
  bridge: { readonly ifindex: number; forget(addresses: readonly Address[]): Promise<void> },
): Promise<NeighbourScanResult> {
  return withSenders(queries, reader, async (solicitations) => {
    const ports = (await reader.links()).filter(
      ({ master, carrier, kind }) =>
        master === bridge.ifindex && carrier && ['veth', 'tun'].includes(kind),
    )
    const silentPorts = new Set(ports.map(({ ifindex }) => ifindex))
    const unresolved = new Set(solicitations)
    const read = async (): Promise<void> => {
      const find = await snapshotNeighbours(reader)
      for (const question of unresolved) {
        const port = find(question)?.port
        if (port === undefined) continue
        unresolved.delete(question)
        silentPorts.delete(port)
      }
      // Delete the unresolved neighbour entries. The kernel would wait a second before retrying them, and they fill up
      // the neighbour table.
      await bridge.forget([...unresolved].map(({ address }) => address))
    }
    await read()
    for (const waitMs of scanWaitsMs) {
      if (unresolved.size === 0) break
      await Promise.all([...unresolved].map(sendProbe))
      await sleep(waitMs)
      await read()
      if (silentPorts.size === 0) break
    }
    const answering = solicitations
      .filter((each) => !unresolved.has(each))
      .map(({ address }) => address)
    return { answering, silentPorts: [...silentPorts] }
  })
}

/**
 * Makes the kernel resolve these neighbours, which must all be of one family. The result appears in the neighbour
 * table.
 */
export async function solicitNeighbours(
  addresses: readonly Address[],
  waitMs: number,
): Promise<void> {
  const socket = createSocket(addresses[0]?.family === 6 ? 'udp6' : 'udp4').on('error', () => {})
  for (const { text } of addresses) socket.send(Buffer.alloc(1), discardPort, text)
  await sleep(waitMs)
  socket.close()
}

/**
 * Binds a socket to each source address and calls `use`. Skips probes whose source address is not configured or not
 * usable yet.
 */
async function withSenders<T>(
  queries: readonly NeighbourQuery[],
  reader: KernelReader,
  use: (askable: readonly Solicitation[]) => Promise<T>,
): Promise<T> {
  const held = await reader.addresses()
  const senders = new Map<string, Sender>()
  try {
    for (const { address, ifindex } of held) {
      if (senders.has(address.text) || !queries.some(({ from }) => from.text === address.text))
        continue
      const socket = await bindSocket(address)
      if (socket) senders.set(address.text, { socket, ifindex })
    }
    const solicitations = queries.flatMap(({ address, from }): Solicitation[] => {
      const sender = senders.get(from.text)
      return sender ? [{ ...sender, address }] : []
    })
    return await use(solicitations)
  } finally {
    for (const { socket } of senders.values()) socket.close()
  }
}

interface Sender {
  readonly socket: Socket
  /** The interface that has the source address. */
  readonly ifindex: number
}

interface Solicitation extends Sender {
  readonly address: Address
}

async function probeUntilDecided(
  questions: readonly Solicitation[],
  reader: KernelReader,
): Promise<NeighbourProbeResults> {
  const found: Record<'silent' | 'answers', Address[]> = { silent: [], answers: [] }
  let undecided = questions
  let idle = questions
  const unresolvedSince = new Map<Solicitation, number>()
  for (
    let waitedMs = 0;
    undecided.length > 0 && waitedMs < probeTimeoutMs;
    waitedMs += pollIntervalMs
  ) {
    await Promise.all(idle.map(sendProbe))
    await sleep(pollIntervalMs)
    const find = await snapshotNeighbours(reader)
    const evaluated = undecided.map((question) => {
      const neighbour = find(question)
      const since = unresolvedSince.get(question) ?? waitedMs
      if (neighbour?.state === neighbourState.incomplete) unresolvedSince.set(question, since)
      else unresolvedSince.delete(question)
      const isOverdue = unresolvedSince.has(question) && waitedMs - since >= unresolvedMsMax
      return { question, verdict: isOverdue ? 'silent' : resolutionStateOf(neighbour) }
    })
    for (const { question, verdict } of evaluated) {
      if (verdict === 'answers' || verdict === 'silent') found[verdict].push(question.address)
    }
    const having = (...verdicts: readonly ResolutionState[]): Solicitation[] =>
      evaluated.flatMap(({ question, verdict }) => (verdicts.includes(verdict) ? [question] : []))
    undecided = having('asking', 'idle')
    idle = having('idle')
  }
  return { silent: found.silent, answering: found.answers }
}

/** Binds a UDP socket to an address. Resolves with undefined if the address is not available. */
function bindSocket({ family, text }: Address): Promise<Socket | undefined> {
  return new Promise((resolve, reject) => {
    const socket = createSocket(family === 4 ? 'udp4' : 'udp6')
    const failed = (error: NodeJS.ErrnoException) => {
      socket.close()
      if (error.code === 'EADDRNOTAVAIL') resolve(undefined)
      else reject(error)
    }
    socket.once('error', failed)
    socket.bind({ address: text }, () => {
      socket.off('error', failed)
      socket.setSendBufferSize(sendBufferBytes)
      // Ignore send errors: they mean that the neighbour did not respond, which the neighbour table shows too.
      socket.on('error', () => {})
      resolve(socket)
    })
  })
}

function sendProbe({ socket, address }: Solicitation): Promise<void> {
  return new Promise((resolve) => {
    socket.send(Buffer.alloc(1), discardPort, address.text, () => resolve())
  })
}

/**
 * The state of a neighbour's ARP/NDP resolution. `asking` means that it is in progress, and `idle` that it will start
 * with the next packet.
 */
type ResolutionState = 'answers' | 'silent' | 'asking' | 'idle'

const resolvingStates = neighbourState.incomplete | neighbourState.delay | neighbourState.probe

interface Neighbour {
  readonly state: number
  /** The bridge port on which the neighbour's MAC address was recently seen. */
  readonly port: number | undefined
}

/**
 * Reads the neighbour table and the bridges' forwarding tables. Returns a function that looks up an address's
 * neighbour state and bridge port in that snapshot.
 */
async function snapshotNeighbours(
  reader: KernelReader,
): Promise<(solicitation: Solicitation) => Neighbour | undefined> {
  const neighbours = [...(await reader.neighbours(4)), ...(await reader.neighbours(6))]
  const ports = new Map(
    (await reader.neighbours('bridge')).map(({ mac, ifindex }) => [mac, ifindex]),
  )
  return ({ address: { value }, ifindex }) => {
    const facts = neighbours.find((each) => each.value === value && each.ifindex === ifindex)
    return facts && { state: facts.state, port: facts.mac ? ports.get(facts.mac) : undefined }
  }
}

function resolutionStateOf(neighbour: Neighbour | undefined): ResolutionState {
  const { state = 0, port } = neighbour ?? {}
  if (port !== undefined || (state & neighbourState.reachable) !== 0) return 'answers'
  if ((state & neighbourState.failed) !== 0) return 'silent'
  return (state & resolvingStates) !== 0 ? 'asking' : 'idle'
}
