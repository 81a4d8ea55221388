/** Derives DNS names from the names that a runtime gives a container. */

import { type Address, address, type Family } from '../ip/address.ts'
import type { Workload } from './workload.ts'

export const clusterDomain = 'starling.internal'

/**
 * The name server's addresses, 169.254.83.53 and fd53:83::53. They are the same on every host, so that one Compose file
 * works everywhere.
 */
export const clusterNameserverByFamily: Readonly<Record<Family, Address>> = {
  4: address(4, 0xa9fe_5335n),
  6: address(6, 0xfd53_0083_0000_0000_0000_0000_0000_0053n),
}

/**
 * Spells a search domain with one capital letter, as in `laN`. DNS ignores case, but clients keep it, so the resolver can
 * tell a `db` that the search list has completed from a `db.lan` that a program has asked for.
 */
export const markSearchDomain = (domain: string): string =>
  domain
    .toLowerCase()
    .replace(/\.$/, '')
    .replace(/[a-z](?=[^a-z]*$)/, (letter) => letter.toUpperCase())

/** A container's DNS names, relative to `clusterDomain`. */
export interface DnsNames {
  /** The container's DNS names. There is at least one, and reverse lookups return the first. */
  readonly names: readonly string[]
  /**
   * The domain of the container's Compose project or Nomad job, which is searched first for the container's DNS
   * queries. Empty if it belongs to neither.
   */
  readonly project: string
}

export const maxDnsNamesPerContainer = 16
const labelLengthMax = 63
/** The maximum length of a name, which leaves room to append the cluster domain. */
export const maxDnsNameLength = 200

/** Converts strings to DNS names. Returns undefined if none of them yields a valid name. */
export function toDnsNames(texts: readonly string[], project = ''): DnsNames | undefined {
  const names = [...new Set(texts.map(normalizeDnsName))]
    .filter(isDnsName)
    .slice(0, maxDnsNamesPerContainer)
  return names.length === 0 ? undefined : { names, project: normalizeDnsName(project) }
}

/**
 * Returns a container's DNS names: its own name, and `ALIAS.PROJECT` for each alias. The Compose service name is one of
 * the aliases.
 */
export function containerDnsNames({
  name = '',
  aliases = [],
  project = '',
}: Workload): DnsNames | undefined {
  const usable = aliases.filter((alias) => normalizeDnsName(alias) !== '')
  return toDnsNames([name, ...usable.map((alias) => `${alias}.${project}`)], project)
}

/**
 * Returns the DNS names of a Nomad workload. Each run of a periodic or dispatched job gets its own names, so that
 * concurrent runs do not mix.
 */
export function nomadJobDnsNames({
  name = '',
  namespace = '',
  service = '',
}: Workload): DnsNames | undefined {
  const job = `${name}.${namespace}`
  return toDnsNames([`${service}.${job}`, job], job)
}

export const isDnsName = (text: string): boolean =>
  text.length <= maxDnsNameLength && /^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*$/.test(text)

/**
 * Normalizes a string to a DNS name. Underscores are kept, because runtimes allow them and applications look up such
 * names.
 */
const normalizeDnsName = (text: string): string =>
  text
    .toLowerCase()
    .split('.')
    .map((label) => label.match(/[a-z0-9_]+(?:-+[a-z0-9_]+)*/g)?.join('-') ?? '')
    .filter((label) => label !== '')
    .map((label) => label.slice(0, labelLengthMax).replace(/-+$/, ''))
    .join('.')
