/** Looks a name up: the asker has networks, networks have names, and the first network that has the name answers. */

import {
  defaultNetworkOf,
  formerSearchDomain,
  nameWord,
} from '../../../core/addresses/declared-networks.ts'
import { clusterDomain, isDnsName } from '../../../core/addresses/dns-names.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import { fastFlatMap, memoized } from '../../../core/step/memoized.ts'
import { type Asker, type Directory, keyOfAddress, keyOfSubdomains } from './directory.ts'
import { idleWord, marks, noAddress } from './files.ts'

export interface Query {
  readonly directory: Directory
  readonly asker: Asker
  /** Varies the answer if very many containers share the name. */
  readonly turn: number
}

export type Answer =
  /** `yields` is set if an outside name of the same spelling comes first. */
  | { readonly kind: 'addresses'; readonly addresses: readonly string[]; readonly yields?: true }
  | { readonly kind: 'pointer'; readonly name: string }
  /** The name is ours, and has no container. The asker must not look for it elsewhere. */
  | { readonly kind: 'missing' }
  | { readonly kind: 'unknown' }
  | { readonly kind: 'outside' }

/**
 * - `spanning` and `fixed` networks have the members of all hosts, and Docker's containers here.
 * - A `local` network has only Docker's.
 * - A `domain` has the names that end in it. It is the network of a project that declares none.
 */
interface Network {
  readonly kind: 'spanning' | 'fixed' | 'local' | 'domain'
  readonly name: string
}

type Addresses = readonly string[]

const clusterSuffix = `.${clusterDomain}`
const formerSuffix = `.${formerSearchDomain}`
const tasksPrefix = 'tasks.'
/** These accept no connections. After NXDOMAIN, the asker would try the plain name, which Docker knows. */
const deadEnd = ['255.255.255.255', 'ff01::1']

export function answer(query: Query, written: string, type: string): Answer {
  const { directory, asker } = query
  const name = written.toLowerCase()
  if (name.endsWith(formerSuffix))
    return answerShortName(query, name.slice(0, -formerSuffix.length)) ?? { kind: 'unknown' }
  if (name === clusterDomain) return { kind: 'addresses', addresses: [] }
  if (name.endsWith(clusterSuffix))
    return answerFullName(query, name.slice(0, -clusterSuffix.length))
  const address = parseReverseName(name)
  if (address) return answerReverse(query, address)
  // A search domain must not turn one of the asker's own names into a machine of the LAN.
  const domain = name !== written && directory.searchDomains.find((each) => written.endsWith(each))
  const own = domain && answerShortName(query, name.slice(0, -domain.length))
  if (own && !('yields' in own)) return { kind: 'unknown' }
  // Docker too forwards other types, so that a mail server finds the records of its own host name.
  const isAnswered = type === 'A' || type === 'AAAA' || (type === 'MX' && asker.declaration)
  return (isAnswered && answerShortName(query, name)) || { kind: 'outside' }
}

function answerShortName(query: Query, name: string): Answer | undefined {
  const { directory, asker } = query
  const { declaration, project = '' } = asker
  const isTasks = name.startsWith(tasksPrefix)
  const rest = isTasks ? name.slice(tasksPrefix.length) : name
  if (name === 'localhost' || (!declaration && rest.includes('.'))) return undefined
  const networks = declaration ? declaredNetworksOf(asker) : domainsOf(asker)
  const direct = lookUp(query, networks, name)
  const addresses = direct ?? (isTasks ? lookUp(query, networks, rest, 'containers') : undefined)
  // `tasks.app` may be a public domain. Only beside a service address does it say more than `app`.
  const yields = isTasks && !direct && !serviceNamed(query, inDomain(rest, asker.domain))
  if (addresses?.length) return { kind: 'addresses', addresses, ...(yields && { yields }) }
  if (addresses) return yields ? undefined : { kind: 'missing' }
  if (!declaration) return deadEndFor(query, name)
  // A service keeps its address while it has no containers, so that a proxy can start.
  const service = serviceNamed(query, inDomain(name, project))
  if (service?.isIdle) return { kind: 'addresses', addresses: service.addresses }
  const words = [name, ...networks.map((each) => nameWord({ network: each.name, name }))]
  return words.some((word) => directory.isInFileOf(project, word)) ? { kind: 'missing' } : undefined
}

function answerFullName(query: Query, name: string): Answer {
  const networks = domainsOf(query.asker)
  const addresses =
    lookUp(query, networks, name) ??
    (name.startsWith(tasksPrefix)
      ? lookUp(query, networks, name.slice(tasksPrefix.length), 'containers')
      : undefined)
  if (addresses?.length) return { kind: 'addresses', addresses }
  // NXDOMAIN for `shop` would deny `db.shop` too (RFC 8020).
  const hasSubdomains = ({ kind, name: domain }: Network): boolean => {
    const parent = inDomain(name, domain)
    const lines =
      kind === 'domain' ? query.directory.hosts.find(`.${parent}`, 0, keyOfSubdomains(parent)) : []
    return lines.some((line) => addressesIn(line).length > 0)
  }
  const isParent = () => isDnsName(name) && networks.some(hasSubdomains)
  return deadEndFor(query, name) ?? (isParent() ? { kind: 'addresses', addresses: [] } : unknown)
}

const unknown = { kind: 'unknown' } as const

function deadEndFor({ directory, asker }: Query, name: string): Answer | undefined {
  const asksDocker = asker.dockerAliases && asker.domain && !asker.declaration
  return asksDocker && directory.isDockerAlias(name)
    ? { kind: 'addresses', addresses: deadEnd }
    : undefined
}

/** The result is empty if the name's containers are out of reach, and undefined if no network has the name. */
function lookUp(
  query: Query,
  networks: readonly Network[],
  name: string,
  wanted: 'services' | 'containers' = 'services',
): Addresses | undefined {
  const { declaration, domain, dockerNetworks } = query.asker
  const serviceOf = (key: string) => (wanted === 'services' ? serviceNamed(query, key) : undefined)
  // A project's service spans all hosts, whereas Docker's networks have only the containers of this one.
  const own = !declaration && domain && dockerNetworks.length > 0 && serviceOf(`${name}.${domain}`)
  if (own && !own.isIdle) return own.addresses
  for (const network of networks)
    for (const spelling of spellingsOf(name, network, query.asker)) {
      const { containers, serviceName } = containersOn(query, network, spelling)
      const service = serviceName && serviceOf(serviceName)
      const addresses = fastFlatMap(containers, (each) => each)
      const others = service ? addresses.filter((each) => !service.backends.includes(each)) : []
      if (service) return service.isIdle && others.length > 0 ? others : service.addresses
      if (containers.length > 0) return addresses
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
  { directory, asker, turn }: Query,
  { kind, name: network }: Network,
  name: string,
): { containers: readonly Addresses[]; serviceName?: string | undefined } {
  const find = (word: string) => directory.hosts.find(word, turn)
  if (kind === 'domain') {
    const serviceName = inDomain(name, network)
    return { containers: find(serviceName).map(addressesIn), serviceName }
  }
  const isAttached = asker.dockerNetworks.includes(network)
  const ofDocker = isAttached ? directory.dockerEndpointsNamed(network, name) : []
  if (kind === 'local') return { containers: ofDocker.map(({ addresses }) => addresses) }
  const { project = '' } = asker
  const isDefault = network === defaultNetworkOf(project) && isDnsName(name)
  const lines = [
    ...find(nameWord({ network, name })),
    ...(isDefault ? find(`${name}.${project}`).filter((line) => !projectIn(line)) : []),
  ]
  // A container that is in both lists must be in the answer only once.
  const published = lines.map(addressesIn)
  const local = ofDocker.filter(
    ({ container: { leased = '' } }) =>
      kind === 'fixed' || !published.some((addresses) => addresses.includes(leased)),
  )
  const isLocal = (addresses: Addresses) =>
    local.some(({ container: { leased = '' } }) => addresses.includes(leased))
  return {
    containers: [
      ...local.map((each) => each.addresses),
      ...published.filter((each) => !isLocal(each)),
    ],
    serviceName: lines[0] && `${name}.${projectIn(lines[0]) ?? project}`,
  }
}

const localNetwork = (name: string): Network => ({ kind: 'local', name })

/** The networks that the asker has been connected to by hand come last. */
const declaredNetworksOf = memoized(({ declaration, dockerNetworks }: Asker): Network[] => {
  const declared = (declaration?.networks ?? []).map(
    ({ name, isLocal, isFixed }): Network => ({
      kind: isLocal ? 'local' : isFixed ? 'fixed' : 'spanning',
      name,
    }),
  )
  const others = dockerNetworks.filter((name) => !declared.some((each) => each.name === name))
  return [...declared, ...others.map(localNetwork)]
})

/** For the project `shop.prod`, the domains are `shop.prod`, `prod`, and the root. */
const domainsOf = memoized(({ domain, dockerNetworks }: Asker): Network[] => {
  const labels = domain ? domain.split('.') : []
  const domains = [...labels.map((_, skipped) => labels.slice(skipped).join('.')), '']
  return [
    ...dockerNetworks.map(localNetwork),
    ...domains.map((name): Network => ({ kind: 'domain', name })),
  ]
})

const inDomain = (name: string, domain = ''): string => (domain ? `${name}.${domain}` : name)

function serviceNamed({ directory }: Query, name: string) {
  const [line] = directory.services.find(name)
  if (line === undefined) return undefined
  const words = line.split(' ')
  const backends = words.flatMap((word) => (word[0] === marks.backend ? word.slice(1) : []))
  return { addresses: addressesIn(line), isIdle: words.includes(idleWord), backends }
}

function answerReverse({ directory, asker }: Query, address: Address): Answer {
  const { text } = address
  const { network = '', container } = directory.dockerEndpointAt(text) ?? {}
  if (asker.dockerNetworks.includes(network))
    return { kind: 'pointer', name: `${container?.name}.${network}` }
  const line = [directory.services, directory.hosts]
    .flatMap((index) => index.find(text, 0, keyOfAddress(text)))
    .find((each) => addressesIn(each).includes(text))
  const name = line?.split(' ', 2)[1] ?? ''
  if (isDnsName(name)) return { kind: 'pointer', name: name + clusterSuffix }
  return directory.isInCluster(address) ? unknown : { kind: 'outside' }
}

function addressesIn(line: string): Addresses {
  const first = line.slice(0, line.indexOf(' '))
  if (first.includes(',')) return first.split(',')
  return first === noAddress ? [] : [first]
}

const projectIn = (line: string): string | undefined => / @(\S*)/.exec(line)?.[1]

function parseReverseName(name: string): Address | undefined {
  if (!name.endsWith('.arpa')) return undefined
  const [, octets] = /^((?:\d+\.){4})in-addr\.arpa$/.exec(name) ?? []
  if (octets) return parseAddress(octets.split('.', 4).reverse().join('.'))
  const [, nibbles = ''] = /^((?:[0-9a-f]\.){32})ip6\.arpa$/.exec(name) ?? []
  const groups = nibbles.split('.').reverse().join('').match(/.{4}/g)
  return groups ? parseAddress(groups.join(':')) : undefined
}
