/** Parses a container's `starling.allow` and `starling.routes` labels. */

import {
  networksLabelKey,
  parseDeclaration,
} from '../../../../../core/addresses/declared-networks.ts'
import { clusterDomain } from '../../../../../core/addresses/dns-names.ts'
import {
  isPortOrPortRange,
  type PortRange,
  parsePortRange,
  splitHostAndPort,
  splitLabelValue,
} from '../../../../../core/addresses/label-text.ts'
import type { Label } from '../../../../../core/addresses/workload.ts'
import { parseAddress } from '../../../../../core/ip/address.ts'
import {
  type Prefix,
  parseInterfaceAddress,
  singleAddressPrefix,
} from '../../../../../core/ip/prefix.ts'
import { labelKeysByFeature } from '../../../../offers.ts'
import { isValidAllowlistName } from './encoded-names.ts'

export interface PolicyLabels {
  /**
   * The clients that may connect to the container, from its `starling.allow` label. Undefined if it has no such label.
   */
  readonly allowed: readonly AllowedClient[] | undefined
  readonly routes: readonly Prefix[]
}

export interface AllowedClient {
  /** A container or project name, `*` for anyone, or an IP prefix. */
  readonly client: string | Prefix
  readonly ports: readonly PortRange[] | 'all'
}

export interface LabelError {
  /** Describes the error. The text completes a sentence that begins "its label ...". */
  readonly mistake: string
}

/**
 * The maximum number of entries in one label. It is limited because each entry becomes a firewall rule, and rules are
 * evaluated sequentially.
 */
const maxEntriesPerLabel = 256

const knownLabels = Object.values(labelKeysByFeature).flat().join(', ')

export function parsePolicyLabels(labels: readonly Label[]): PolicyLabels | LabelError {
  let allowed: AllowedClient[] | undefined
  const routes: Prefix[] = []
  for (const [key, value] of labels) {
    if (labelKeysByFeature.services.includes(key)) continue
    if (key === networksLabelKey) {
      if (parseDeclaration(value)) continue
      return { mistake: `${key} is malformed: leave it to starling compose` }
    }
    if (key === 'starling.allow') allowed ??= []
    else if (key !== 'starling.routes')
      return { mistake: `${key.slice(0, 80)} is unknown: write one of ${knownLabels}` }
    const entries = splitLabelValue(value)
    if (entries.length > maxEntriesPerLabel)
      return {
        mistake: `${key} has more than ${maxEntriesPerLabel} entries: name projects or prefixes`,
      }
    for (const entry of entries) {
      const fault =
        allowed && key === 'starling.allow' ? addAllowed(allowed, entry) : addRoute(routes, entry)
      if (fault) return { mistake: `${key} has "${entry.slice(0, 80)}": ${fault}` }
    }
  }
  return { allowed, routes }
}

/**
 * Parses one entry of a `starling.allow` label, such as `web:80`, and adds it to `allowed`. Returns an error message
 * if the entry is invalid.
 */
function addAllowed(allowed: AllowedClient[], entry: string): string | undefined {
  const last = allowed.at(-1)
  // An entry that is just a port extends the previous entry: `web:80,443` allows `web` on both ports.
  if (isPortOrPortRange(entry)) {
    const port = parsePortRange(entry)
    if (!last || last.ports === 'all') return `a port needs a caller, as in web.shop:${entry}`
    if (typeof port === 'string') return port
    allowed.splice(-1, 1, { ...last, ports: [...last.ports, port] })
    return undefined
  }
  const [callerText, portText] = splitHostAndPort(entry)
  const client = parseClient(callerText)
  const port = portText === undefined ? undefined : parsePortRange(portText)
  if (typeof client === 'object' && 'mistake' in client) return client.mistake
  if (typeof port === 'string') return port
  allowed.push({ client, ports: port ? [port] : 'all' })
  return undefined
}

function addRoute(routes: Prefix[], entry: string): string | undefined {
  const prefix = parseAddressOrPrefix(entry)
  if ('mistake' in prefix) return prefix.mistake
  routes.push(prefix)
  return undefined
}

function parseClient(text: string): string | Prefix | LabelError {
  if (/[:/]|^[\d.]+$/.test(text)) return parseAddressOrPrefix(text)
  const name = withoutClusterDomain(text)
  return name === '*' || isValidAllowlistName(name)
    ? name
    : { mistake: 'write a container, SERVICE.PROJECT, a project, a prefix or *, and then any port' }
}

export function withoutClusterDomain(text: string): string {
  const name = text.replace(/\.$/, '')
  return name.toLowerCase().endsWith(`.${clusterDomain}`)
    ? name.slice(0, -clusterDomain.length - 1)
    : name
}

function parseAddressOrPrefix(text: string): Prefix | LabelError {
  const address = parseAddress(text)
  if (address) return singleAddressPrefix(address)
  const parsed = parseInterfaceAddress(text)
  if (!parsed) return { mistake: 'write an address or a prefix, such as 10.0.1.0/24' }
  if (parsed.address.value === parsed.prefix.first) return parsed.prefix
  return { mistake: `write ${parsed.prefix.text} for the network, or ${parsed.address.text} alone` }
}
