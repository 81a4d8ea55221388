/** Looks a name up: the asker has networks, networks have names, and the first network that has the name answers. */

import {
  defaultNetworkOf,
  formerSearchDomain,
  nameWord,
} from '../../../core/addresses/declared-networks.ts'
import { clusterDomain, isDnsName } from '../../../core/addresses/dns-names.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import { fastFlatMap } from '../../../core/step/memoized.ts'
import type { Asker, Directory, Network } from './directory.ts'
import { addressesIn, idleWord, marks, projectIn } from './files.ts'

export interface Query {
  readonly directory: Directory
  readonly asker: Asker
  /** Varies the answer if very many containers share the name. */
  readonly turn: number
}

type Addresses = readonly string[]

export type Answer =
  /** With `yields`, an outside name of the same spelling comes first. */
  | { readonly kind: 'addresses'; readonly addresses: Addresses; readonly yields?: boolean }
  | { readonly kind: 'pointer'; readonly name: string }
  /** A `missing` name is the asker's own, and has no container. The asker must not look for it elsewhere. */
  | { readonly kind: 'missing' | 'unknown' | 'outside' }

const clusterSuffix = `.${clusterDomain}`
const formerSuffix = `.${formerSearchDomain}`
const unknown: Answer = { kind: 'unknown' }
const outside: Answer = { kind: 'outside' }
const found = (addresses: Addresses): Answer => ({ kind: 'addresses', addresses })

export function answer(query: Query, written: string, type: string | undefined): Answer {
  const name = written.toLowerCase()
  const without = (suffix: string) => name.slice(0, -suffix.length)
  if (name.endsWith(formerSuffix)) return answerShortName(query, without(formerSuffix)) ?? unknown
  if (name.endsWith(clusterSuffix)) return answerFullName(query, without(clusterSuffix))
  if (name === clusterDomain) return found([])
  const address = parseReverseName(name)
  if (address) return answerReverse(query, address)
  // A search domain must not turn one of the asker's own names into a machine of the LAN.
  const domains = query.directory.searchDomainsIn(written)
  if (domains.some((each) => answerShortName(query, without(each)))) return unknown
  // Docker too forwards other types, so that a mail server finds the records of its own host name.
  const isAnswered = type === 'A' || type === 'AAAA' || (type === 'MX' && query.asker.declaration)
  return (isAnswered && answerShortName(query, name)) || outside
}

function answerShortName(query: Query, name: string): Answer | undefined {
  const { declaration, networks, project = '', domain } = query.asker
  const service = withoutTasks(name)
  if (name === 'localhost' || (!declaration && service.includes('.'))) return undefined
  const direct = lookUp(query, networks, name)
  if (direct) return direct.length > 0 ? found(direct) : { kind: 'missing' }
  const tasks = lookUpTasks(query, networks, name)
  // `tasks.app` may be a public domain. It says more than `app` only beside a service address, and in a stack file.
  const yields = !declaration?.isInStack && !serviceNamed(query, inDomain(service, domain))
  if (tasks?.length) return { kind: 'addresses', addresses: tasks, yields }
  if (!declaration) return deadEndFor(query, name)
  // A service keeps its address while it has no containers, so that a proxy can start.
  const stopped = serviceNamed(query, inDomain(name, domain))
  if (stopped?.includes(idleWord)) return found(addressesIn(stopped))
  const words = [name, ...networks.map((each) => nameWord({ network: each.name, name }))]
  return query.directory.isInFileOf(project, words) ? { kind: 'missing' } : undefined
}

function answerFullName(query: Query, name: string): Answer {
  const { directory, asker } = query
  const addresses = lookUp(query, asker.domains, name) ?? lookUpTasks(query, asker.domains, name)
  if (addresses?.length) return found(addresses)
  // NXDOMAIN for `shop` would deny `db.shop` too (RFC 8020).
  const isParent = ({ kind, name: domain }: Network) =>
    kind === 'domain' && isDnsName(name) && directory.hasNamesUnder(inDomain(name, domain))
  return deadEndFor(query, name) ?? (asker.domains.some(isParent) ? found([]) : unknown)
}

/** These addresses accept no connections. After NXDOMAIN, the asker would get another project's container from Docker. */
const deadEndFor = ({ directory, asker }: Query, name: string): Answer | undefined =>
  asker.dockerAliases && asker.domain && !asker.declaration && directory.isDockerAlias(name)
    ? found(['255.255.255.255', 'ff01::1'])
    : undefined

const withoutTasks = (name: string): string => name.replace(/^tasks\./, '')

/** As in Swarm, `tasks.NAME` leads to the containers, also if their service has an address. */
const lookUpTasks = (query: Query, networks: readonly Network[], name: string) =>
  name.startsWith('tasks.')
    ? lookUp(query, networks, withoutTasks(name), () => undefined)
    : undefined

/** The result is empty if the name's containers are out of reach, and undefined if no network has the name. */
function lookUp(
  query: Query,
  networks: readonly Network[],
  name: string,
  findService = serviceNamed,
): Addresses | undefined {
  const { declaration, domain } = query.asker
  // A project's service spans all hosts, whereas Docker's networks have only the containers of this one.
  const own = !declaration && domain && findService(query, `${name}.${domain}`)
  if (own && !own.includes(idleWord)) return addressesIn(own)
  for (const network of networks)
    for (const spelling of spellingsOf(name, network, query.asker)) {
      const { containers, serviceName } = containersOn(query, network, spelling)
      const addresses = fastFlatMap(containers, (each) => each)
      const service = serviceName && findService(query, serviceName)
      if (!service && containers.length > 0) return addresses
      if (!service) continue
      const others = addresses.filter((each) => !service.split(' ').includes(marks.backend + each))
      return service.includes(idleWord) && others.length > 0 ? others : addressesIn(service)
    }
  return undefined
}

/** Docker also answers NAME.NETWORK, and follows the asker's links. */
function spellingsOf(name: string, network: Network, { declaration }: Asker): readonly string[] {
  if (network.kind === 'domain') return isDnsName(name) ? [name] : []
  const suffix = [`.${network.name.toLowerCase()}`, '.starling'].find((each) => name.endsWith(each))
  return (suffix ? [name, name.slice(0, -suffix.length)] : [name]).flatMap((written) => {
    const links = declaration?.links?.filter(([alias]) => alias.toLowerCase() === written)
    return links?.length ? links.map(([, target]) => target.toLowerCase()) : written
  })
}

/** Returns the addresses of each container, and the name of the service that would stand for them. */
function containersOn(
  { directory, asker: { project = '' }, turn }: Query,
  { kind, name: network, isInDocker }: Network,
  name: string,
): { containers: readonly Addresses[]; serviceName?: string | undefined } {
  if (kind === 'domain') {
    const serviceName = inDomain(name, network)
    return { containers: directory.hosts.find(serviceName, turn).map(addressesIn), serviceName }
  }
  const isDefault = network === defaultNetworkOf(project) && isDnsName(name)
  const undeclared = isDefault ? directory.hosts.find(`${name}.${project}`, turn) : []
  const members = kind === 'local' ? [] : directory.hosts.find(nameWord({ network, name }), turn)
  const lines = members.concat(undeclared.filter((line) => !projectIn(line)))
  const containers = lines.map(addressesIn)
  for (const { addresses, leased } of isInDocker ? directory.inDocker(network, name) : []) {
    // A container that is in both lists must be in the answer only once.
    const at = containers.findIndex((each) => each.includes(leased))
    if (at < 0) containers.push(addresses)
    else if (kind === 'fixed') containers[at] = addresses
  }
  return {
    containers,
    serviceName: lines[0] && serviceNameIn(lines[0], { name, network, project }),
  }
}

/** In a stack file, STACK_SERVICE is another name of the service. */
function serviceNameIn(
  line: string,
  asked: Record<'name' | 'network' | 'project', string>,
): string {
  const project = projectIn(line) ?? asked.project
  const short = asked.name.startsWith(`${project}_`) && asked.name.slice(project.length + 1)
  const isAlias =
    short && line.split(' ').includes(nameWord({ network: asked.network, name: short }))
  return `${isAlias ? short : asked.name}.${project}`
}

const inDomain = (name: string, domain = ''): string => (domain ? `${name}.${domain}` : name)

const serviceNamed = ({ directory }: Query, name: string): string | undefined =>
  directory.services.find(name)[0]

function answerReverse({ directory, asker }: Query, address: Address): Answer {
  const { network, name: container } = directory.dockerEndpointAt(address.text) ?? {}
  if (asker.networks.some((each) => each.isInDocker && each.name === network))
    return { kind: 'pointer', name: `${container}.${network}` }
  const name = directory.lineOf(address.text)?.split(' ', 2)[1] ?? ''
  if (isDnsName(name)) return { kind: 'pointer', name: name + clusterSuffix }
  return directory.isInCluster(address) ? unknown : outside
}

function parseReverseName(name: string): Address | undefined {
  if (!name.endsWith('.arpa')) return undefined
  const [, octets] = /^((?:\d+\.){4})in-addr\.arpa$/.exec(name) ?? []
  if (octets) return parseAddress(octets.split('.', 4).reverse().join('.'))
  const [, nibbles = ''] = /^((?:[0-9a-f]\.){32})ip6\.arpa$/.exec(name) ?? []
  const groups = nibbles.split('.').reverse().join('').match(/.{4}/g)
  return groups ? parseAddress(groups.join(':')) : undefined
}
