/**
 * The list in which a node publishes its shared containers. With isolation, it also names its readers, which are the
 * containers that mount the socket, and each shared container that refuses a reader.
 *
 *     10.48.0.2,fd00::2 {"name":"shop-web-1","project":"shop","service":"web","labels":[["traefik.enable","true"]],"hidden":["+1k3x9a"],"ports":["80/tcp"]}
 *     10.48.0.1,@hass {"name":"hass","borrows":"host","labels":[["traefik.enable","true"]],"ports":[]}
 *     ~reader,10.48.0.3,edge-traefik-1,traefik
 *     ~refusal,shop-web-1,10.48.4.2,edge-traefik-1,traefik
 *
 * The `~` sorts last, so a full page loses those lines before any container.
 */

import type { Label } from '../../../core/addresses/workload.ts'
import type { Address } from '../../../core/ip/address.ts'
import { parseAddressFast } from '../../../core/ip/fast-parser.ts'
import { keyOfLine } from '../../../core/lists/pages.ts'

export const labelListName = 'labels'

/** Limits a container's labels, as JSON. A change of one container still fits into its node's record. */
export const labelBytesMax = 8_192
/** A proxy takes the lowest port, and Docker lists each port of a range. */
const portsMax = 256

export interface SharedContainer {
  readonly addresses: readonly Address[]
  readonly name: string
  readonly project?: string | undefined
  readonly service?: string | undefined
  readonly labels: readonly Label[]
  /** The digests of the keys of its other labels. */
  readonly hidden?: readonly string[] | undefined
  readonly ports: readonly string[]
  readonly health?: string | undefined
  /** Whose network the container uses, unless it has its own. On the host's, its addresses are the gateways. */
  readonly borrows?: 'host' | 'container' | undefined
}

export interface Reader {
  /** For a container on its host's network, this is the host's gateway. */
  readonly address: Address
  /** The name that admits this reader in a `starling.allow` label. On the host's network, it is the host's address. */
  readonly name: string
  /** The prefix of the labels that it follows. A container that follows several counts as several readers. */
  readonly prefix: string
}

export interface Refusal {
  readonly container: string
  readonly reader: Reader
}

/** True if the label's key is the prefix, or continues it after a dot or a slash. Traefik ignores case. */
export const isUnderPrefix = (
  [key]: readonly [key: string, ...unknown[]],
  prefix: string,
): boolean =>
  key.slice(0, prefix.length).toLowerCase() === prefix && './'.includes(key[prefix.length] ?? '.')

/** True if there are labels under the prefix, and `PREFIX.enable=false` is not one of them. */
export const asksForReader = (labels: readonly Label[], prefix: string): boolean =>
  labels.some((label) => isUnderPrefix(label, prefix)) &&
  !labels.some((label) => label.join('=').toLowerCase() === `${prefix}.enable=false`)

export function formatContainerLine({ addresses, ...facts }: SharedContainer): string {
  const ports = facts.ports
    .filter(isPort)
    .sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10))
    .slice(0, portsMax)
  // A list has one line for each key.
  const key = [...addresses.map(({ text }) => text), ...(facts.borrows ? [`@${facts.name}`] : [])]
  return `${key.join()} ${JSON.stringify({ ...facts, ports })}`
}

/** Returns undefined for another kind of line, and for any line that could upset a client of Docker's API. */
export function parseContainerLine(line: string): SharedContainer | undefined {
  const key = keyOfLine(line)
  const addresses = key.split(',', 2).flatMap((text) => parseAddressFast(text) ?? [])
  if (addresses.length === 0) return undefined
  try {
    const { name, project, service, labels, hidden, ports, health, borrows } = JSON.parse(
      line.slice(key.length),
    )
    const isValid =
      isName(name) &&
      [project, service].every((each) => each === undefined || typeof each === 'string') &&
      labels.every(isLabel) &&
      (hidden ?? []).every((each: unknown) => typeof each === 'string') &&
      ports.every(isPort) &&
      [undefined, 'starting', 'healthy', 'unhealthy'].includes(health) &&
      [undefined, 'host', 'container'].includes(borrows)
    return isValid
      ? {
          addresses,
          name,
          project,
          service,
          labels,
          hidden,
          ports,
          health,
          ...(borrows && { borrows }),
        }
      : undefined
  } catch {
    // The text is not JSON, or a field is not a list.
    return undefined
  }
}

export const formatReaderLine = (reader: Reader): string => `~reader,${formatReader(reader)}`

export const parseReaderLine = (line: string): Reader | undefined =>
  line.startsWith('~reader,') ? parseReader(fieldsOf(line)) : undefined

export const formatRefusalLine = ({ container, reader }: Refusal): string =>
  `~refusal,${container},${formatReader(reader)}`

export function parseRefusalLine(line: string): Refusal | undefined {
  if (!line.startsWith('~refusal,')) return undefined
  const [container = '', ...fields] = fieldsOf(line)
  const reader = parseReader(fields)
  return reader && isName(container) ? { container, reader } : undefined
}

const fieldsOf = (line: string): string[] => keyOfLine(line).split(',').slice(1)

const formatReader = ({ address, name, prefix }: Reader): string =>
  [address.text, name, prefix].join()

function parseReader([text = '', name = '', prefix = '']: readonly string[]): Reader | undefined {
  const address = parseAddressFast(text)
  return address && isName(name) ? { address, name, prefix } : undefined
}

const isName = (value: unknown): boolean =>
  typeof value === 'string' && /^[\w.:-]{1,1024}$/.test(value)

const isLabel = (value: unknown): boolean =>
  Array.isArray(value) && value.length === 2 && value.every((each) => typeof each === 'string')

const isPort = (value: unknown): boolean =>
  typeof value === 'string' &&
  /^[1-9]\d*\/(tcp|udp|sctp)$/.test(value) &&
  Number.parseInt(value, 10) < 2 ** 16
