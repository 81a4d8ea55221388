/** Writes and reads a listing: the line of a node's record about one service. See docs/internals/protocol.md. */

import { type PortRange, parsePort, portText } from '../../../core/addresses/label-text.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'

/** Times are in seconds since 1970. */
export interface Listing {
  readonly service: string
  /** At most one per family. */
  readonly claims: readonly AddressClaim[]
  readonly containers: readonly Container[]
  readonly lan: readonly LanOffer[]
  readonly requests: readonly LanRequest[]
  /** When the node will drop it, because it has no container. Otherwise 0. */
  readonly until: number
  /** The operator has ended all listings without a container whose `until` is at most this. */
  readonly forgets: number
}

export interface AddressClaim {
  readonly address: Address
  readonly since: number
  /** A label names the address. */
  readonly isPinned: boolean
}

export interface Container {
  readonly name: string
  readonly backends: readonly Backend[]
}

export interface Backend {
  readonly address: Address
  /** Why it gets no new connections, in one word. Empty if it is ready. */
  readonly unready: string
}

/** The node is on the address's LAN, and has a ready container. */
export interface LanOffer {
  readonly address: Address
  /** Present while the node holds the address. */
  readonly tenure?: LanTenure | undefined
}

/** A container's label names a LAN address, or did so in the last `graceSeconds`. */
export interface LanRequest {
  readonly address: Address
  /** When the service first requested it, on any node. */
  readonly since: number
  /** The `since` of the oldest service beside which it has run, which may be its own. */
  readonly behind: number
  readonly ports: readonly PortRange[]
  /** The node's MAC address on that LAN, or an empty string. */
  readonly mac: string
  /** When the node last took the address, or 0. */
  readonly takenAt: number
  /** The MAC address of a machine outside the cluster that has lately answered for it, or an empty string. */
  readonly stranger: string
}

export interface LanTenure {
  /** 0 until a machine on the LAN has called the address. */
  readonly since: number
  /** The holder's own address on that LAN. */
  readonly host: Address
  /** It has been cut off from most nodes, and so perhaps from the clients. */
  readonly wasCutOff: boolean
}

/**
 * A host whose switch port forwards nothing cannot tell that from a dead holder. So its tenure is unconfirmed until a
 * machine on the LAN calls the address. Meanwhile it answers no requests for the address, and gives way to anybody.
 */
export const isConfirmed = ({ since }: LanTenure): boolean => since > 0

export const serviceLengthMax = 400

/** How long a service without containers counts as being replaced, and keeps its addresses against its rivals. */
export const graceSeconds = 600

export const emptyListing = (service: string): Listing => ({
  service,
  claims: [],
  containers: [],
  lan: [],
  requests: [],
  until: 0,
  forgets: 0,
})

export const lineOf = ({
  service,
  claims,
  containers,
  lan,
  requests,
  until,
  forgets,
}: Listing): string =>
  [
    service,
    ...claims.map(
      ({ address, since, isPinned }) => `${isPinned ? '=' : '@'}${address.text},${since}`,
    ),
    ...containers.flatMap(({ name, backends }) => [
      `#${name}`,
      ...backends.map(({ address, unready }) => `+${address.text}${unready && `,${unready}`}`),
    ]),
    ...lan.map(({ address, tenure }) =>
      [
        `^${address.text}`,
        ...(tenure ? [tenure.since, tenure.host.text, Number(tenure.wasCutOff)] : []),
      ].join(),
    ),
    ...requests.map(requestWord),
    ...(until > 0 ? [`~${until}`] : []),
    ...(forgets > 0 ? [`!${forgets}`] : []),
  ].join(' ')

/** Returns how many containers each service may list, at least one, so that a large service crowds out no other. */
export function containersMaxOf(listings: readonly Listing[], bytesMax: number): number {
  const serving = listings.filter(({ containers }) => containers.length > 0)
  const fits = (count: number) => linesOf(serving, count).join('\n').length <= bytesMax
  let [low, high] = [1, Math.max(1, ...serving.map(({ containers }) => containers.length))]
  if (fits(high)) return high
  while (high - low > 1) {
    const middle = (low + high) >> 1
    if (fits(middle)) low = middle
    else high = middle
  }
  return low
}

/** The oldest containers stay, because a container that leaves the list loses its connections. */
export const linesOf = (listings: readonly Listing[], containersMax?: number): string[] =>
  listings.map((each) => lineOf({ ...each, containers: each.containers.slice(0, containersMax) }))

/** Skips what it does not understand, which later versions may add. */
export function listingOn(line: string): Listing | undefined {
  const [service = '', ...words] = line.split(' ')
  if (service.length > serviceLengthMax || !/^[\w%/.!~*'()-]+$/.test(service)) return undefined
  const listing = {
    ...{ service, until: 0, forgets: 0, claims: [] as AddressClaim[], lan: [] as LanOffer[] },
    requests: [] as LanRequest[],
    containers: [] as { name: string; backends: Backend[] }[],
  }
  for (const word of words) {
    const [mark, [first = '', second = '', third = '', fourth]] = [
      word[0],
      word.slice(1).split(',', 4),
    ]
    if (mark === '#') listing.containers.push({ name: first.slice(0, 200), backends: [] })
    if (mark === '~') listing.until = timeOf(first)
    if (mark === '!') listing.forgets = timeOf(first)
    const address = mark === '#' ? undefined : parseAddress(first)
    if (!address) continue
    const isClaim = mark === '@' || mark === '='
    if (isClaim && !listing.claims.some((each) => each.address.family === address.family))
      listing.claims.push({ address, since: timeOf(second), isPinned: mark === '=' })
    if (mark === '+')
      listing.containers.at(-1)?.backends.push({ address, unready: second.slice(0, 20) })
    if (mark === '&') listing.requests.push(requestIn(word, address))
    const host = parseAddress(third)
    const tenure = host && { since: timeOf(second), host, wasCutOff: fourth === '1' }
    if (mark === '^') listing.lan.push({ address, tenure })
  }
  return listing
}

function requestWord(request: LanRequest): string {
  const { address, since, behind, ports, mac, takenAt, stranger } = request
  const portTexts = ports.map(portText).join('+')
  return [`&${address.text}`, since, behind, portTexts, mac, takenAt, stranger].join()
}

function requestIn(word: string, address: Address): LanRequest {
  const [, since = '', behind = '', ports = '', mac = '', takenAt = '', stranger = ''] = word.split(
    ',',
    7,
  )
  return {
    address,
    since: timeOf(since),
    behind: timeOf(behind),
    ports: ports
      .split('+', portsMax)
      .map(parsePort)
      .filter((port) => typeof port === 'object'),
    mac: macOf(mac),
    takenAt: timeOf(takenAt),
    stranger: macOf(stranger),
  }
}

/** Limits what a forged line can cost. */
const portsMax = 128

const macOf = (text: string): string => (/^([0-9a-f]{2}:){5}[0-9a-f]{2}$/.test(text) ? text : '')

const timeOf = (text: string): number => (/^\d{1,12}$/.test(text) ? Number(text) : 0)
