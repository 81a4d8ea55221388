/** Answers DNS queries for the cluster's names, and reverse queries for its addresses. */

import type { Answer, Question } from 'dns-packet'
import { clusterDomain, isDnsName } from '../../core/addresses/dns-names.ts'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import type { ContainerNamesView, ServicesView } from '../offers.ts'

/** The data of an answer record. The record's name is always the queried name. */
export type DnsRecordData = Address | NonAddressRecordData
export type NonAddressRecordData = Pick<Answer & { type: 'PTR' | 'SOA' | 'CNAME' }, 'type' | 'data'>

export interface DnsLookupResult {
  /** The answer records, or undefined if the queried name does not exist (NXDOMAIN). */
  readonly answers: readonly DnsRecordData[] | undefined
  /** The zone whose SOA record goes in a negative response. */
  readonly zone: string
}

export interface InfoAboutDnsClient {
  readonly project: string
  /** Such a client finds containers outside its networks only under their full names. */
  readonly hasDeclaredNetworks?: boolean
  readonly services?: ServicesView | undefined
  /** A counter that changes with each query, to spread clients over the containers that share a name. */
  readonly queryCounter: number
  /** Resolves a name among the containers on the client's other networks, which starling does not manage. */
  resolveOnOtherNetworks(name: string): readonly Address[]
  /**
   * Given a container's address on a non-starling network, returns true if the container is also attached to
   * starling's network.
   */
  hasStarlingAddress(address: Address): boolean
  /** True if Docker's embedded DNS server would resolve this name to a container outside the client's project. */
  resolvesToOtherProject(name: string): boolean
}

/** The TTL is short, because a container may get a new address when it restarts. */
export const ttlSeconds = 1

/** The SOA record, which tells caches how long to keep a negative response. */
export const soaRecord: NonAddressRecordData = {
  type: 'SOA',
  data: { mname: clusterDomain, rname: clusterDomain, serial: 1, minimum: ttlSeconds },
}

/**
 * Addresses that accept no connections, returned in place of NXDOMAIN. After NXDOMAIN for `db.<search domain>`, a
 * client would try plain `db`, which Docker might resolve to another project's container.
 */
const deadEndAddresses = ['255.255.255.255', 'ff01::1'].flatMap((text) => parseAddress(text) ?? [])

/** True if answering this DNS question may require looking up the cluster's own names. */
export function mayBeQueryForContainerName({ name, type }: Question): boolean {
  return (
    type === 'PTR' ||
    stripClusterDomain(name.toLowerCase()) !== undefined ||
    isUnqualifiedAddressQuery(name, type)
  )
}

/** Answers a question from the cluster's names. Returns undefined if it must be forwarded to the host's resolvers. */
export function answerFromContainerNames(
  names: ContainerNamesView,
  question: Question,
  client: InfoAboutDnsClient,
): DnsLookupResult | undefined {
  const { type } = question
  const name = question.name.toLowerCase()
  const relative = stripClusterDomain(name)
  if (relative === '')
    return { answers: matchesQueryType('SOA', type) ? [soaRecord] : [], zone: clusterDomain }
  if (relative !== undefined) {
    const answers = addressRecords(names, relative, type, client)
    // If `db.shop` exists, `shop` must get an empty answer. NXDOMAIN would mean that no name below it exists either
    // (RFC 8020).
    const isParent = () => isDnsName(relative) && names.hasSubdomains({ ...client, name: relative })
    return { answers: answers ?? (isParent() ? [] : undefined), zone: clusterDomain }
  }
  if (isUnqualifiedAddressQuery(name, type) && !client.hasDeclaredNetworks) {
    const answers = addressRecords(names, name, type, client)
    return answers && { answers, zone: name }
  }
  const address = parseReverseName(name)
  const service = address && client.services?.nameOf(address)
  if (!address || (service ?? names.ownerOf(address)) === undefined) return undefined
  const found = service ?? names.nameOf(address)
  const zone = name.slice(name.indexOf('.') + 1)
  if (found === undefined) return { answers: undefined, zone }
  return {
    answers: matchesQueryType('PTR', type)
      ? [{ type: 'PTR', data: `${found}.${clusterDomain}` }]
      : [],
    zone,
  }
}

/**
 * Answers from the client's declared networks. A missing name gets an alias that leads nowhere: unlike after NXDOMAIN,
 * glibc and musl then try no other search domain.
 */
export const answerFromDeclaredNetworks = (
  found: readonly Address[] | 'missing',
  { name, type }: Question,
): DnsLookupResult => ({
  answers:
    found === 'missing' ? [{ type: 'CNAME', data: clusterDomain }] : recordsOfType(found, type),
  zone: stripClusterDomain(name.toLowerCase()) === undefined ? name : clusterDomain,
})

/** Whether a record type matches the queried type. RFC 8482 lets a server answer ANY with a single type. */
const matchesQueryType = (type: string, queryType: string): boolean =>
  queryType === type || queryType === 'ANY'

const domainSuffix = `.${clusterDomain}`

function stripClusterDomain(name: string): string | undefined {
  if (name === clusterDomain) return ''
  return name.endsWith(domainSuffix) ? name.slice(0, -domainSuffix.length) : undefined
}

/**
 * As in Docker Swarm, `tasks.NAME` resolves to the individual containers, even if their service has its own address.
 */
const tasksPrefix = /^tasks\./

/**
 * True for an address query for a bare name such as `db`, with or without the prefix `tasks.`. The agent resolves
 * these itself, because musl's resolver may not add the search domain.
 */
const isUnqualifiedAddressQuery = (name: string, type: string): boolean =>
  (type === 'A' || type === 'AAAA') &&
  !name.replace(tasksPrefix, '').includes('.') &&
  name !== 'localhost'

function addressRecords(
  names: ContainerNamesView,
  name: string,
  queryType: string,
  client: InfoAboutDnsClient,
): DnsRecordData[] | undefined {
  const all = resolveForClient(names, name, client)
  return all.length > 0 ? recordsOfType(all, queryType) : undefined
}

function recordsOfType(all: readonly Address[], queryType: string): Address[] {
  const type = queryType === 'AAAA' ? 'AAAA' : 'A'
  if (!matchesQueryType(type, queryType)) return []
  const ofFamily = all.filter(({ family }) => family === (type === 'A' ? 4 : 6))
  return ofFamily.length > 1 ? shuffled(ofFamily) : ofFamily
}

function resolveForClient(
  names: ContainerNamesView,
  name: string,
  client: InfoAboutDnsClient,
): readonly Address[] {
  const { project, services } = client
  const projectService =
    project === '' ? undefined : services?.answerFor(`${name}.${project}`, client.queryCounter)
  // A running service in the client's own project comes first. It spans all hosts, whereas the lookup below finds only
  // containers on this host.
  if (projectService?.takesPrecedence) return projectService.addresses
  const onOtherNetworks = client.resolveOnOtherNetworks(name)
  // Answer with the matching containers on the client's other Docker networks. But if a service has the same name and
  // all the matches are also on starling's network, let the service answer: the matches are probably its new backends.
  if (
    onOtherNetworks.length > 0 &&
    !(projectService && onOtherNetworks.every(client.hasStarlingAddress))
  )
    return onOtherNetworks
  const found = isDnsName(name)
    ? names.resolve({ name, project, services }, client.queryCounter)
    : []
  if (found.length > 0) return found
  if (isDnsName(name) && tasksPrefix.test(name))
    return names.resolve({ name: name.replace(tasksPrefix, ''), project }, client.queryCounter)
  return client.resolvesToOtherProject(name) ? deadEndAddresses : []
}

const shuffled = (addresses: readonly Address[]): Address[] =>
  addresses
    .map((address) => ({ address, place: Math.random() }))
    .sort((a, b) => a.place - b.place)
    .map(({ address }) => address)

function parseReverseName(name: string): Address | undefined {
  if (!name.endsWith('.arpa')) return undefined
  const [, octets] = /^((?:\d+\.){4})in-addr\.arpa$/.exec(name) ?? []
  if (octets) return parseAddress(octets.split('.', 4).reverse().join('.'))
  const [, nibbles = ''] = /^((?:[0-9a-f]\.){32})ip6\.arpa$/.exec(name) ?? []
  const groups = nibbles.split('.').reverse().join('').match(/.{4}/g)
  return groups ? parseAddress(groups.join(':')) : undefined
}
