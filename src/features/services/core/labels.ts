/** Reads which service a container belongs to, and what its labels ask for. */

import { networksLabelKey } from '../../../core/addresses/declared-networks.ts'
import { toDnsNames } from '../../../core/addresses/dns-names.ts'
import {
  isPortOrPortRange,
  type PortRange,
  parsePortRange,
  splitHostAndPort,
  splitLabelValue,
} from '../../../core/addresses/label-text.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import { type Address, isLinkLocal, isUnroutable, parseAddress } from '../../../core/ip/address.ts'
import { containsAddress, type Prefix } from '../../../core/ip/prefix.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import { labelKeysByFeature } from '../../offers.ts'
import { serviceRestartGraceSeconds } from './listing.ts'

export interface ParsedServiceLabels {
  /**
   * The service addresses that the labels request: at most one for IPv4 and one for IPv6. If none is requested for an
   * IP version, that address is chosen automatically.
   */
  readonly pinnedAddresses: readonly Address[]
  /** The TCP port to check for readiness, or 0 for no check. */
  readonly checkPort: number
  readonly lan: readonly LanAddressWithPorts[]
}

export interface LanAddressWithPorts {
  readonly address: Address
  readonly ports: readonly PortRange[]
}

const maxEntriesPerLabel = 64

/**
 * Parses a container's service labels. Returns undefined if it belongs to no service, or an error message that
 * continues the phrase "its label ...".
 */
export function parseServiceLabels(
  { labels = [], imageLabels = [] }: Workload,
  pools: readonly Prefix[],
): ParsedServiceLabels | string | undefined {
  const fromImage = imageLabels.find(([key]) => labelKeysByFeature.services.includes(key))
  if (fromImage)
    return `${fromImage[0]} is the same as in its image, and so may not be yours: remove it from the image`
  const values = new Map(labels)
  const read = <T>(key: string, parse: (entries: string[]) => T | string): T | string => {
    const entries = splitLabelValue(values.get(key) ?? '')
    if (entries.length > maxEntriesPerLabel)
      return `${key} has more than ${maxEntriesPerLabel} entries: use ranges`
    const parsed = values.has(key) && entries.length === 0 ? undefined : parse(entries)
    if (parsed === undefined) return `${key} is empty: give it a value, or remove it`
    return typeof parsed === 'string'
      ? `${key} has "${entries.join().slice(0, 80)}": ${parsed}`
      : parsed
  }
  if (!values.has('starling.address') && !values.has('starling.lan'))
    return values.has('starling.check')
      ? 'starling.check needs a service: add starling.address=auto'
      : undefined
  const pinnedAddresses = read('starling.address', (entries) => parsePinned(entries, pools))
  if (typeof pinnedAddresses === 'string') return pinnedAddresses
  const checkPort = read('starling.check', parseCheck)
  if (typeof checkPort === 'string') return checkPort
  const lan = read('starling.lan', parseLan)
  return typeof lan === 'string' ? lan : { pinnedAddresses, checkPort, lan }
}

/** Returns an error message if the container has a `starling.` label that no feature knows. */
export function describeUnknownLabel({ labels = [] }: Workload): string | undefined {
  const known = Object.values(labelKeysByFeature).flat()
  const [key] = labels.find(([each]) => each !== networksLabelKey && !known.includes(each)) ?? []
  return key && `${key.slice(0, 80)} is unknown: write one of ${known.join(', ')}`
}

/**
 * Returns the id of the container's service, such as `api/shop` for service `api` in project `shop`. Names keep the
 * runtime's spelling. If the container has no service name, its alias or its own name is used instead.
 */
export function serviceIdOf(workload: Workload): string {
  const { name, aliases, hostname, service, project, namespace } = workload
  const alias = aliases?.find((each) => each !== hostname)
  const parts = [service ?? alias ?? name, project, namespace]
  return parts.flatMap((part) => (part ? encodeURIComponent(part.toWellFormed()) : [])).join('/')
}

/** Returns a service's display name, such as `api.shop`. */
export function serviceDisplayName(service: string): string {
  const title = service.replaceAll('/', '.')
  try {
    return decodeURIComponent(title)
  } catch {
    // Fall back to the undecoded name. It comes from another node, so its percent-encoding may be invalid.
    return title
  }
}

/** Explains that a stopped service (`owner`) still reserves an address. The text is worded to follow "because". */
export const explainWhyAddressIsReserved = (owner: string): string =>
  `the service ${serviceDisplayName(owner)} keeps it for ${serviceRestartGraceSeconds / 60} minutes after its last container, unless you run starling services ${quoteShellWord(serviceDisplayName(owner))} --forget`

export const dnsNameOf = (service: string): string =>
  toDnsNames([serviceDisplayName(service)])?.names[0] ?? ''

function parsePinned(entries: readonly string[], pools: readonly Prefix[]): Address[] | string {
  const pinned: Address[] = []
  for (const entry of entries.filter((each) => each.toLowerCase() !== 'auto')) {
    const address = parseAddress(entry)
    if (!address || !pools.some((pool) => containsAddress(pool, address)))
      return `write auto, or an address of ${pools.map(({ text }) => text).join(' or ')}`
    if (pinned.some(({ family }) => family === address.family))
      return 'write at most one address of each family'
    pinned.push(address)
  }
  return pinned
}

function parseCheck([entry, another]: readonly string[]): number | string {
  if (entry === undefined) return 0
  const port = parsePortRange(entry)
  const isOne = typeof port === 'object' && port.first === port.last && another === undefined
  return isOne && port.protocol === 'tcp' ? port.first : 'write one TCP port, such as 8080'
}

function parseLan(entries: readonly string[]): LanAddressWithPorts[] | string {
  const syntaxHint =
    'write an address with its ports, as in 192.168.1.200:80,443 or [fd00::200]:53/udp'
  const all: { address: Address; ports: PortRange[] }[] = []
  for (const entry of entries) {
    const [host, portText] = isPortOrPortRange(entry) ? [undefined, entry] : splitHostAndPort(entry)
    const address = host === undefined ? all.at(-1)?.address : parseAddress(host)
    if (!address || portText === undefined || isUnroutable(address) || isLinkLocal(address))
      return syntaxHint
    const port = parsePortRange(portText)
    if (typeof port === 'string') return port
    if (address.text !== all.at(-1)?.address.text) all.push({ address, ports: [] })
    all.at(-1)?.ports.push(port)
  }
  return all
}
