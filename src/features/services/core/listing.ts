/** Writes and reads a listing: the lines of a node's list about one service. See docs/internals/protocol.md. */

import { type PortRange, parsePort, portText } from '../../../core/addresses/label-text.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import { memoized } from '../../../core/step/memoized.ts'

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
  /** Why it gets no new connections, in one word. Undefined if it is ready. */
  readonly unready: string | undefined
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

/** Sorts the listings that have containers last, and the others by when they lost theirs. */
export const byLastUse = (a: Listing, b: Listing): number =>
  Number(a.containers.length > 0) - Number(b.containers.length > 0) || a.until - b.until

export const emptyListing = (service: string): Listing => ({
  service,
  claims: [],
  containers: [],
  lan: [],
  requests: [],
  until: 0,
  forgets: 0,
})

/** Returns the line of the service, and then those of its containers. */
export const linesOf = memoized((listing: Listing): string[] => [
  serviceLine(listing),
  ...listing.containers.map((container) => containerLine(listing.service, container)),
])

const containerLine = (service: string, { name, backends }: Container): string =>
  [
    `${service},${backends[0]?.address.text}`,
    `#${name}`,
    ...backends.map(({ address, unready }) => `+${address.text}${unready ? `,${unready}` : ''}`),
  ].join(' ')

const serviceLine = ({ service, claims, lan, requests, until, forgets }: Listing): string =>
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
    ...requests.map(requestWord),
    ...(until > 0 ? [`~${until}`] : []),
    ...(forgets > 0 ? [`!${forgets}`] : []),
  ].join(' ')

/** Reads the line of a service, which has no containers. Skips what it does not understand, which later versions may add. */
export function listingOn(line: string): Listing | undefined {
  const [service = '', ...words] = line.split(' ')
  if (service.length > serviceLengthMax || !/^[\w%/.!~*'()-]+$/.test(service)) return undefined
  const claims: AddressClaim[] = []
  const lan: LanOffer[] = []
  const requests: LanRequest[] = []
  let until = 0
  let forgets = 0
  for (const word of words) {
    const mark = word[0]
    const [first = '', second = '', third = '', fourth] = word.slice(1).split(',', 4)
    if (mark === '~') until = timeOf(first)
    if (mark === '!') forgets = timeOf(first)
    const address = parseAddress(first)
    if (!address) continue
    const isClaim = mark === '@' || mark === '='
    if (isClaim && !claims.some((each) => each.address.family === address.family))
      claims.push({ address, since: timeOf(second), isPinned: mark === '=' })
    if (mark === '&') requests.push(requestIn(word, address))
    const host = parseAddress(third)
    const tenure = host && { since: timeOf(second), host, wasCutOff: fourth === '1' }
    if (mark === '^') lan.push({ address, tenure })
  }
  return { service, claims, containers: [], lan, requests, until, forgets }
}

/** Reads the line of a container. */
export function containerOn(line: string): Container {
  const words = line.split(' ', wordsMax).slice(1)
  const [name = ''] = (words.find((word) => word.startsWith('#')) ?? '').slice(1).split(',', 1)
  const backends = words.flatMap((word) => {
    const [text = '', unready = ''] = word.slice(1).split(',', 2)
    const address = word.startsWith('+') ? parseAddress(text) : undefined
    return address ? { address, unready: unready.slice(0, 20) || undefined } : []
  })
  return { name: name.slice(0, 200), backends }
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

/** Limits on what a forged line can cost. */
const portsMax = 128
const wordsMax = 16

const macOf = (text: string): string => (/^([0-9a-f]{2}:){5}[0-9a-f]{2}$/.test(text) ? text : '')

const timeOf = (text: string): number => (/^\d{1,12}$/.test(text) ? Number(text) : 0)
