/**
 * Formats and parses a listing: the lines that one node publishes about one service. See docs/internals/protocol.md.
 */

import {
  formatPortWithProtocol,
  type PortRange,
  parsePortRange,
} from '../../../core/addresses/label-text.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import { memoized } from '../../../core/step/memoized.ts'

/** What one node publishes about one service. Times are in seconds since 1970. */
export interface ServiceListing {
  readonly service: string
  /** The addresses claimed for the service, at most one per family. */
  readonly claims: readonly ServiceAddressClaim[]
  readonly containers: readonly ServiceContainer[]
  readonly lan: readonly OfferToHoldLanAddress[]
  readonly requests: readonly LanAddressRequest[]
  /**
   * The time at which the node's entry for this service expires. While the service has containers on the node, this is
   * 0 and the entry does not expire.
   */
  readonly expiresAt: number
  /**
   * Reservations of this service's address are cancelled if they expire at or before this time. `starling services
   * --forget` sets the cutoff, to release a stopped service's address early.
   */
  readonly forgetCutoff: number
}

export interface ServiceAddressClaim {
  readonly address: Address
  readonly since: number
  /** True if a container's label requests this specific address. */
  readonly isPinned: boolean
}

export interface ServiceContainer {
  readonly name: string
  readonly backends: readonly Backend[]
}

export interface Backend {
  readonly address: Address
  /** A one-word reason why the backend gets no new connections. Undefined if it is ready. */
  readonly unready: string | undefined
}

/**
 * A node's offer to host a service's floating IP address. A node makes the offer if it is on the right LAN and runs a
 * ready container of the service.
 */
export interface OfferToHoldLanAddress {
  readonly address: Address
  /** Details of the node's ownership of `address`. Absent while the node is only a standby. */
  readonly tenure?: LanAddressOwnership | undefined
}

/**
 * A service's request for a LAN address. It exists while a container's label names the address, and for
 * `serviceRestartGraceSeconds` afterwards.
 */
export interface LanAddressRequest {
  readonly address: Address
  /** When the service first requested this LAN address, on any node. */
  readonly since: number
  /**
   * The `since` of the oldest request for this address that this request has queued behind. Equal to this request's
   * own `since` if it was first in line.
   */
  readonly behind: number
  readonly ports: readonly PortRange[]
  /** The node's MAC address on the LAN that contains `address`, or an empty string. */
  readonly mac: string
  /** When the node last took the service's LAN address, in seconds since 1970, or 0 if it never has. */
  readonly takenAt: number
  /** The MAC address of a non-cluster machine that was recently seen using this IP address, or empty. */
  readonly stranger: string
}

export interface LanAddressOwnership {
  /** When the first client used the floating IP address on this node, or 0 if none has yet. */
  readonly since: number
  /** The host's own, permanent IP address on that LAN. */
  readonly host: Address
  /**
   * True if the node was cut off from most of the cluster while it held the address. A node that is cut off is
   * probably unreachable for clients too.
   */
  readonly wasCutOff: boolean
}

/**
 * True if a node's ownership of a LAN address is confirmed, which happens once a machine on the LAN uses the address.
 *
 * Ownership starts as provisional, because a node that is cut off from the LAN may take the address by mistake. A
 * provisional owner announces the address, but does not answer ARP or NDP, and yields to any rival.
 */
export const isConfirmedOwnerOfLanAddress = ({ since }: LanAddressOwnership): boolean => since > 0

export const serviceIdLengthMax = 400

/**
 * How long a service is assumed to be restarting after it loses its last container. During this time, it keeps its
 * addresses even if other services are waiting for them.
 */
export const serviceRestartGraceSeconds = 600

/** Orders services by when they last had containers. Running services come last. */
export const compareByLastUse = (a: ServiceListing, b: ServiceListing): number =>
  Number(a.containers.length > 0) - Number(b.containers.length > 0) || a.expiresAt - b.expiresAt

export const emptyServiceListing = (service: string): ServiceListing => ({
  service,
  claims: [],
  containers: [],
  lan: [],
  requests: [],
  expiresAt: 0,
  forgetCutoff: 0,
})

/** Formats what a node publishes about one service: a line for the service, followed by one line per container. */
export const serializeServiceListing = memoized((listing: ServiceListing): string[] => [
  serviceLine(listing),
  ...listing.containers.map((container) => containerLine(listing.service, container)),
])

const containerLine = (service: string, { name, backends }: ServiceContainer): string =>
  [
    `${service},${backends[0]?.address.text}`,
    `#${name}`,
    ...backends.map(({ address, unready }) => `+${address.text}${unready ? `,${unready}` : ''}`),
  ].join(' ')

const serviceLine = ({
  service,
  claims,
  lan,
  requests,
  expiresAt,
  forgetCutoff,
}: ServiceListing): string =>
  [
    service,
    ...claims.map(
      ({ address, since, isPinned }) => `${isPinned ? '=' : '@'}${address.text},${since}`,
    ),
    ...lan.map(({ address, tenure }) =>
      [
        `^${address.text}`,
        ...(tenure ? [tenure.since, tenure.host.text, Number(tenure.wasCutOff)] : []),
      ].join(),
    ),
    ...requests.map(formatLanRequest),
    ...(expiresAt > 0 ? [`~${expiresAt}`] : []),
    ...(forgetCutoff > 0 ? [`!${forgetCutoff}`] : []),
  ].join(' ')

/**
 * Parses the line that a node publishes about a service. The line does not include the service's containers. Unknown
 * fields are skipped, so that later versions can add some.
 */
export function parseServiceLine(line: string): ServiceListing | undefined {
  const [service = '', ...words] = line.split(' ')
  if (service.length > serviceIdLengthMax || !/^[\w%/.!~*'()-]+$/.test(service)) return undefined
  const claims: ServiceAddressClaim[] = []
  const lan: OfferToHoldLanAddress[] = []
  const requests: LanAddressRequest[] = []
  let expiresAt = 0
  let forgetCutoff = 0
  for (const word of words) {
    const mark = word[0]
    const [first = '', second = '', third = '', fourth] = word.slice(1).split(',', 4)
    if (mark === '~') expiresAt = parseTimestamp(first)
    if (mark === '!') forgetCutoff = parseTimestamp(first)
    const address = parseAddress(first)
    if (!address) continue
    const isClaim = mark === '@' || mark === '='
    if (isClaim && !claims.some((each) => each.address.family === address.family))
      claims.push({ address, since: parseTimestamp(second), isPinned: mark === '=' })
    if (mark === '&') requests.push(parseLanRequest(word, address))
    const host = parseAddress(third)
    const tenure = host && { since: parseTimestamp(second), host, wasCutOff: fourth === '1' }
    if (mark === '^') lan.push({ address, tenure })
  }
  return { service, claims, containers: [], lan, requests, expiresAt, forgetCutoff }
}

export function parseContainerLine(line: string): ServiceContainer {
  const words = line.split(' ', wordsMax).slice(1)
  const [name = ''] = (words.find((word) => word.startsWith('#')) ?? '').slice(1).split(',', 1)
  const backends = words.flatMap((word) => {
    const [text = '', unready = ''] = word.slice(1).split(',', 2)
    const address = word.startsWith('+') ? parseAddress(text) : undefined
    return address ? { address, unready: unready.slice(0, 20) || undefined } : []
  })
  return { name: name.slice(0, 200), backends }
}

function formatLanRequest(request: LanAddressRequest): string {
  const { address, since, behind, ports, mac, takenAt, stranger } = request
  const portTexts = ports.map(formatPortWithProtocol).join('+')
  return [`&${address.text}`, since, behind, portTexts, mac, takenAt, stranger].join()
}

function parseLanRequest(word: string, address: Address): LanAddressRequest {
  const [, since = '', behind = '', ports = '', mac = '', takenAt = '', stranger = ''] = word.split(
    ',',
    7,
  )
  return {
    address,
    since: parseTimestamp(since),
    behind: parseTimestamp(behind),
    ports: ports
      .split('+', portsMax)
      .map(parsePortRange)
      .filter((port) => typeof port === 'object'),
    mac: macOrEmpty(mac),
    takenAt: parseTimestamp(takenAt),
    stranger: macOrEmpty(stranger),
  }
}

/** Parsing limits, so that a forged line cannot use much memory or CPU. */
const portsMax = 128
const wordsMax = 16

const macOrEmpty = (text: string): string =>
  /^([0-9a-f]{2}:){5}[0-9a-f]{2}$/.test(text) ? text : ''

const parseTimestamp = (text: string): number => (/^\d{1,12}$/.test(text) ? Number(text) : 0)
