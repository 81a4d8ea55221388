/** Indexes the agent's files for the resolver, by name and by client address. */

import { isInternalOnly } from '../../../core/addresses/declared-networks.ts'
import { markSearchDomain } from '../../../core/addresses/dns-names.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import { containsAddress, parsePrefix, prefix } from '../../../core/ip/prefix.ts'
import type { DockerContainer } from '../../offers.ts'
import { addressesIn, type LeasedContainer, marks, type SelfFile, type Upstream } from './files.ts'
import { LineIndex } from './line-index.ts'

/**
 * - `spanning` and `fixed` networks have the members of all hosts. Docker's address comes first on a fixed one.
 * - A `local` network has only Docker's containers.
 * - A `domain` has the names that end in it. It is the network of a project that declares none.
 */
export interface Network {
  readonly kind: 'spanning' | 'fixed' | 'local' | 'domain'
  readonly name: string
  /** True if the asker is on Docker's network of this name. */
  readonly isInDocker?: boolean
}

export interface Asker extends Partial<LeasedContainer> {
  /** Where it finds short names, and where full ones. */
  readonly networks: readonly Network[]
  readonly domains: readonly Network[]
  /** Undefined if it gets no outside names from us. */
  readonly upstream: Upstream | undefined
}

const cachedAskersMax = 4_096
/** Keeps a malicious node from publishing names that are expensive to index. */
const suffixesPerNameMax = 4

export class Directory {
  /** Undefined while the agent has written none. */
  self: SelfFile | undefined
  readonly hosts = new LineIndex(keysOf)
  readonly services = new LineIndex(keysOf)
  #own = indexSelfFile({})
  #docker = indexDockerFile([])
  readonly #askers = new Map<string, Asker>()

  /** `text` is empty if the file has gone. */
  load(file: string, text: string): void {
    if (!file.endsWith('.json'))
      return (file === 'services' ? this.services : this.hosts).replace(file, text)
    this.#askers.clear()
    if (file === 'docker.json') this.#docker = indexDockerFile(JSON.parse(text || '[]'))
    else this.self = text ? JSON.parse(text) : undefined
    this.#own = indexSelfFile(this.self ?? {})
  }

  /** Returns undefined for a stranger. */
  askerAt(address: string): Asker | undefined {
    const asker = this.#askers.get(address) ?? (this.self && this.#identify(address, this.self))
    if (asker && this.#askers.size < cachedAskersMax) this.#askers.set(address, asker)
    return asker
  }

  readonly inDocker = (network: string, name: string) =>
    this.#docker.byName.get(`${network} ${name}`) ?? []
  readonly dockerEndpointAt = (address: string) => this.#docker.byAddress.get(address)
  /** Returns the marked search domains that may have completed the name, each with its first dot. */
  readonly searchDomainsIn = (name: string) =>
    this.#own.domains.filter((each) => name.endsWith(each))
  readonly isInFileOf = (project: string, words: readonly string[]) =>
    words.some((word) => this.#own.projectNames.get(project)?.includes(word))
  /** True if Docker answers the name with some Compose container on starling's network. */
  readonly isDockerAlias = (name: string) => this.#own.dockerAliases.has(name)

  lineOf(address: string): string | undefined {
    return [this.services, this.hosts]
      .flatMap((index) => index.find(address, 0, keyOfAddress(address)))
      .find((line) => addressesIn(line).includes(address))
  }

  hasNamesUnder(parent: string): boolean {
    const lines = this.hosts.find(`.${parent}`, 0, suffixesOf(`.${parent}`).at(-1))
    return lines.some((line) => addressesIn(line).length > 0)
  }

  /** True if a host has the address's subnet. A pool may also overlap the LAN. */
  isInCluster({ family, value }: Address): boolean {
    const length = this.self?.subnetLengths[family] ?? 0
    return this.hosts.find(marks.subnet + prefix(family, value, length).text).length > 0
  }

  #identify(text: string, { admitted, upstream, isDockerPending }: SelfFile): Asker | undefined {
    const endpoint = this.#docker.byAddress.get(text)
    const leased = this.#own.byAddress.get(text) ?? this.#own.byAddress.get(endpoint?.leased ?? '')
    // While Docker does not answer, its file may describe the former holder of a leased address.
    const isOfDocker = endpoint && (!leased || leased.dockerAliases)
    if (leased || endpoint)
      return toAsker(leased ?? {}, isOfDocker ? endpoint.networks : [], upstream)
    const address = parseAddress(text)
    const isIn = (texts: readonly string[]) =>
      texts
        .flatMap((each) => parsePrefix(each) ?? [])
        .some((each) => address && containsAddress(each, address))
    if (isIn(admitted.host)) return toAsker({}, [], upstream)
    if (isIn(admitted.containers))
      return toAsker(isDockerPending ? { holds: 'names' } : {}, [], upstream)
    return isIn(admitted.outside) ? toAsker({}, [], undefined) : undefined
  }
}

function toAsker(
  container: Partial<LeasedContainer>,
  inDocker: readonly string[],
  ofHost: Upstream | undefined,
): Asker {
  const { declaration, domain } = container
  const local = inDocker.map((name): Network => ({ kind: 'local', name, isInDocker: true }))
  // For the project `shop.prod`, the domains are `shop.prod`, `prod`, and the root.
  const parents = (domain?.split('.') ?? []).map((_, at, all) => all.slice(at).join('.'))
  const domains = local.concat([...parents, ''].map((name) => ({ kind: 'domain', name })))
  if (!declaration) return { ...container, networks: domains, domains, upstream: ofHost }
  const declared = declaration.networks.map(({ name, isLocal, isFixed }): Network => {
    const kind = isLocal ? 'local' : isFixed ? 'fixed' : 'spanning'
    return { kind, name, isInDocker: inDocker.includes(name) }
  })
  const byHand = local.filter(({ name }) => !declared.some((each) => each.name === name))
  // After a refusal, Docker asks a container's own resolvers from within the container.
  const { hasOwnDns, forwardTo: servers } = declaration
  const upstream = hasOwnDns
    ? servers && { servers }
    : isInternalOnly(declaration)
      ? undefined
      : ofHost
  return { ...container, networks: [...declared, ...byHand], domains, upstream }
}

function indexSelfFile({ containers = [], projectNames, searchDomains = [] }: Partial<SelfFile>) {
  const ofMembers = containers.flatMap(({ declaration }) => declaration?.search ?? [])
  return {
    byAddress: new Map(containers.flatMap((each) => each.addresses.map((text) => [text, each]))),
    projectNames: new Map(projectNames),
    dockerAliases: new Set(containers.flatMap(({ dockerAliases = [] }) => dockerAliases)),
    domains: [...new Set(ofMembers.concat(searchDomains))].map(
      (each) => `.${markSearchDomain(each)}`,
    ),
  }
}

function indexDockerFile(containers: readonly DockerContainer[]) {
  const all = containers.flatMap(({ name, leased = '', endpoints }) => {
    const networks = endpoints.flatMap(({ network }) => network || [])
    return endpoints.map((endpoint) => ({ ...endpoint, name, leased, networks }))
  })
  const named = all.flatMap((each) => each.names.map((name) => ({ ...each, key: name })))
  return {
    byName: Map.groupBy(named, ({ network, key }) => `${network} ${key}`),
    byAddress: new Map(all.flatMap((each) => each.addresses.map((text) => [text, each]))),
  }
}

/** Neighbouring addresses share a key, which saves an entry for each. */
const keyOfAddress = (text: string): string =>
  text.slice(0, Math.max(text.lastIndexOf('.'), text.lastIndexOf(':')) + 1)

function keysOf(line: string): string[] {
  const [addresses = '', ...words] = line.split(' ')
  const keys = addresses.split(',').map(keyOfAddress)
  for (const word of words) keys.push(word, ...(/[/%=]/.test(word) ? [] : suffixesOf(word)))
  return keys
}

function suffixesOf(name: string): string[] {
  const suffixes: string[] = []
  for (let at = name.length - 1; at >= 0 && suffixes.length < suffixesPerNameMax; at -= 1)
    if (name[at] === '.') suffixes.push(name.slice(at))
  return suffixes
}
