/**
 * Looks up routes and neighbours for `starling explain`. Uses its own socket, so that the agent's other requests are
 * not delayed.
 */

import { readFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Address, Family } from '../../core/ip/address.ts'
import { isEncapsulating } from '../../core/kernel/route.ts'
import { formatIpRoute } from '../../core/kernel/route-text.ts'
import type {
  InboundRouteLookupResult,
  NeighbourState,
  RouteLookup,
} from '../../core/paths/explain/lookup.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import type { HostInspector } from '../../ports/host-inspector.ts'
import type { RoutesOfInterest } from '../../ports/kernel.ts'
import { AddressInterner } from './address-interner.ts'
import { decodeLinkMessage, encodeLinkQuery } from './link-message.ts'
import type { NetlinkMessage } from './message.ts'
import type { NetlinkRequestEncoder } from './message-writer.ts'
import { decodeNeighbourMessage, encodeNeighbourRequest } from './neighbour-message.ts'
import { solicitNeighbours } from './neighbours.ts'
import { kernelErrorOf, NetlinkRequestSocket } from './netlink-request-socket.ts'
import { RelevantRouteFilter, serializeRoutesOfInterest } from './relevant-route-filter.ts'
import { decodeRouteLookupReply, encodeRouteLookup } from './route-message.ts'
import { neighbourState, nextHopFlag, routeType } from './rtnetlink.ts'

export interface KernelInspector extends Omit<HostInspector, 'firewallVerdict' | 'isReachable'> {
  stop(): Promise<void>
}

/** A buffer size that fits any response about a single route, link or neighbour. */
const responseBufferBytes = 16_384
/** The timeout for neighbour resolution. The kernel sends three solicitations within 3 s before it gives up. */
const neighbourTimeoutMs = 3_500
const pollIntervalMs = 50

export function createKernelInspector(scope: RoutesOfInterest): KernelInspector {
  // The netlink socket is opened on first use, because most agents never serve `starling explain`.
  let opened: Inspector | undefined
  const inspector = () => {
    opened ??= new Inspector(scope)
    return opened
  }
  return {
    lookUpRoute: (to) => inspector().lookUp(to),
    lookUpIncomingRoute: (packet) => inspector().lookUpIncoming(packet),
    neighbourState: (address, ifindex) => inspector().resolveNeighbour(address, ifindex),
    forwardingState: readForwarding,
    stop: async () => opened?.stop(),
  }
}

type IncomingPacket = Parameters<HostInspector['lookUpIncomingRoute']>[0]

class Inspector {
  readonly #socket = new NetlinkRequestSocket(responseBufferBytes)
  readonly #interner = new AddressInterner()
  readonly #filter: RelevantRouteFilter

  constructor(scope: RoutesOfInterest) {
    this.#filter = new RelevantRouteFilter(serializeRoutesOfInterest(scope))
  }

  async lookUp(to: Address): Promise<RouteLookup> {
    const { answer, error } = await this.#request(
      (writer) => encodeRouteLookup(writer, { destination: to, resultKind: 'entry' }),
      decodeRouteLookupReply,
    )
    if (!answer) return { ...noRoute, error: error || 'ENETUNREACH' }
    const { family, type, oif, gatewayOffset, flags, message } = answer
    const link = await this.#linkName(oif)
    const route = this.#interner.route(answer, this.#filter)
    const isOwn = type === routeType.local
    const isUnicast = type === routeType.unicast
    const { target } = route
    const gateway =
      gatewayOffset === 0 ? undefined : this.#interner.address(message.data, family, gatewayOffset)
    const plain = !gateway && answer.hasSimpleNextHop ? 'link' : 'gateway'
    const unicastType = isEncapsulating(target) ? 'tunnel' : plain
    return {
      type: isOwn ? 'own' : isUnicast ? unicastType : 'none',
      route: isOwn ? `local ${route.prefix.text} dev ${link}` : formatIpRoute(route, () => link),
      isOwned: route.owned,
      isDown: (flags & (nextHopFlag.dead | nextHopFlag.linkDown)) !== 0,
      ifindex: oif,
      interface: link,
      nextHop: target.type === 'tunnel' ? target.far : gateway,
      error: isOwn || isUnicast ? '' : 'EHOSTUNREACH',
    }
  }

  async lookUpIncoming({
    from,
    to,
    ifindex,
  }: IncomingPacket): Promise<InboundRouteLookupResult | undefined> {
    const { answer, error } = await this.#request(
      (writer) =>
        encodeRouteLookup(writer, {
          destination: to,
          resultKind: 'route',
          incomingPacket: { from, ifindex },
        }),
      decodeRouteLookupReply,
    )
    if (answer) return { ok: true }
    // Report EINVAL as EXDEV ("rejected by the reverse path filter") if the filter is in strict mode, and so is the
    // likely cause. Linux 6.13 returns EINVAL for every failure, whereas earlier kernels return EXDEV themselves.
    if (error === 'EINVAL' && (await hasStrictRpFilter(await this.#linkName(ifindex))))
      return { ok: false, error: 'EXDEV' }
    return error ? { ok: false, error } : undefined
  }

  async resolveNeighbour(address: Address, ifindex: number): Promise<NeighbourState> {
    const first = await this.#readNeighbourState(address, ifindex)
    if (first !== 'unknown' && first !== 'silent') return first
    await solicitNeighbours([address], pollIntervalMs)
    for (let waitedMs = 0; waitedMs < neighbourTimeoutMs; waitedMs += pollIntervalMs) {
      const state = await this.#readNeighbourState(address, ifindex)
      if (state !== 'unknown') return state
      await sleep(pollIntervalMs)
    }
    return 'unknown'
  }

  stop(): Promise<void> {
    return this.#socket.close()
  }

  async #readNeighbourState(address: Address, ifindex: number): Promise<NeighbourState> {
    const { answer = 0 } = await this.#request(
      (writer) => encodeNeighbourRequest(writer, 'getNeighbour', { address, ifindex }),
      (message) => decodeNeighbourMessage(message, address.family)?.state,
    )
    if ((answer & neighbourState.failed) !== 0) return 'silent'
    if ((answer & neighbourState.noArp) !== 0) return 'none'
    if ((answer & (neighbourState.reachable | neighbourState.permanent)) !== 0) return 'answers'
    const staleStates = neighbourState.stale | neighbourState.delay | neighbourState.probe
    return (answer & staleStates) === 0 ? 'unknown' : 'stale'
  }

  async #linkName(ifindex: number): Promise<string> {
    if (ifindex === 0) return ''
    const { answer } = await this.#request(
      (writer) => encodeLinkQuery(writer, { ifindex }),
      decodeLinkMessage,
    )
    return answer?.name ?? `if${ifindex}`
  }

  /** Sends one request. Never rejects: on failure, `answer` is undefined and `error` holds the code. */
  async #request<T>(
    write: NetlinkRequestEncoder,
    read: (message: NetlinkMessage) => T | undefined,
  ): Promise<{ answer: T | undefined; error: string | undefined }> {
    let answer: T | undefined
    let error: string | undefined
    try {
      await this.#socket.request(write, (message) => {
        answer ??= read(message)
        error ||= kernelErrorOf(message)
      })
    } catch (thrown) {
      error = errorCodeOf(thrown)
    }
    return { answer, error }
  }
}

const noRoute: Omit<RouteLookup, 'error'> = {
  type: 'none',
  route: '',
  isOwned: false,
  isDown: false,
  ifindex: 0,
  interface: '',
  nextHop: undefined,
}

/** Reads whether forwarding is on. IPv6 uses the global sysctl, and IPv4 the sysctl of the incoming link. */
async function readForwarding(family: Family, link: string): Promise<'on' | 'off' | 'unknown'> {
  const [version, scope] = family === 4 ? ['ipv4', link] : ['ipv6', 'all']
  const file = `/proc/sys/net/${version}/conf/${scope}/forwarding`
  const text = await readFile(file, 'utf8').catch(() => '')
  return text === '' ? 'unknown' : text.trim() === '0' ? 'off' : 'on'
}

/**
 * Whether IPv4 reverse path filtering is strict (1) on a link. The kernel uses the higher of the `all` and per-link
 * values.
 */
async function hasStrictRpFilter(link: string): Promise<boolean> {
  const read = (scope: string) =>
    readFile(`/proc/sys/net/ipv4/conf/${scope}/rp_filter`, 'utf8').catch(() => '0')
  const [all, own] = await Promise.all([read('all'), read(link)])
  return Math.max(Number(all), Number(own)) === 1
}
