/** What the resolver knows: the agent's files, indexed by name and by asker. */

import { isInternalOnly } from '../../../core/addresses/declared-networks.ts'
import { markSearchDomain } from '../../../core/addresses/dns-names.ts'
import { type Address, parseAddress } from '../../../core/ip/address.ts'
import { containsAddress, parsePrefix, prefix } from '../../../core/ip/prefix.ts'
import { memoized } from '../../../core/step/memoized.ts'
import type { DockerContainer } from '../../offers.ts'
import {
  type DockerFile,
  fileNames,
  hostFilePrefix,
  type LeasedContainer,
  marks,
  type SelfFile,
  type Upstream,
} from './files.ts'
import { LineIndex } from './line-index.ts'

export interface Asker extends Omit<LeasedContainer, 'addresses'> {
  /** Its networks in Docker, other than starling's. */
  readonly dockerNetworks: readonly string[]
  /** Undefined if it gets no outside names from us. */
  readonly upstream: Upstream | undefined
}

export interface DockerEndpoint {
  readonly network: string
  readonly addresses: readonly string[]
  readonly container: DockerContainer
}

const cachedAskersMax = 4_096
/** Keeps a malicious node from publishing names that are expensive to index. */
const suffixesPerNameMax = 4

export class Directory {
  /** Undefined while the agent has written none. */
  self: SelfFile | undefined
  readonly hosts = new LineIndex(keysOf)
  readonly services = new LineIndex(keysOf)
  #docker = indexDockerFile([])
  readonly #askers = new Map<string, Asker>()

  /** `text` is empty if the file has gone. */
  load(file: string, text: string): void {
    if (file.startsWith(hostFilePrefix)) return this.hosts.replace(file, text)
    if (file === fileNames.services) return this.services.replace(file, text)
    if (file === fileNames.self) this.self = text ? JSON.parse(text) : undefined
    if (file === fileNames.docker) this.#docker = indexDockerFile(JSON.parse(text || '[]'))
    this.#askers.clear()
  }

  /** Returns undefined for a stranger. */
  askerAt(address: string): Asker | undefined {
    const known = this.#askers.get(address)
    if (known || !this.self) return known
    const asker = this.#identify(address, this.self)
    if (asker && this.#askers.size < cachedAskersMax) this.#askers.set(address, asker)
    return asker
  }

  dockerEndpointsNamed(network: string, name: string): readonly DockerEndpoint[] {
    return this.#docker.byName.get(`${network} ${name}`) ?? []
  }

  dockerEndpointAt(address: string): DockerEndpoint | undefined {
    return this.#docker.byAddress.get(address)
  }

  /** The marked search domains of this host's containers. */
  get searchDomains(): readonly string[] {
    return this.self ? indexSelfFile(this.self).searchDomains : []
  }

  isInFileOf(project: string, word: string): boolean {
    return (this.self && indexSelfFile(this.self).projectNames.get(project)?.has(word)) ?? false
  }

  /** True if Docker answers the name with some Compose container on starling's network. */
  isDockerAlias(name: string): boolean {
    return this.self !== undefined && indexSelfFile(this.self).dockerAliases.has(name)
  }

  /** True if a host has the address's subnet. A pool may also overlap the LAN. */
  isInCluster(address: Address): boolean {
    return (this.self?.pools ?? []).some(
      ([family, length]) =>
        family === address.family &&
        this.hosts.find(marks.subnet + prefix(family, address.value, length).text).length > 0,
    )
  }

  #identify(text: string, self: SelfFile): Asker | undefined {
    const { byAddress } = indexSelfFile(self)
    const described = this.#docker.byAddress.get(text)?.container
    const leased = byAddress.get(text) ?? byAddress.get(described?.leased ?? '')
    // While Docker does not answer, its file may describe the former holder of a leased address.
    const container = leased && !leased.dockerAliases ? undefined : described
    const dockerNetworks = container?.endpoints.flatMap(({ network }) => network || []) ?? []
    if (leased || container)
      return { ...leased, dockerNetworks, upstream: upstreamOf(leased, self.upstream) }
    const address = parseAddress(text)
    const isIn = (group: keyof SelfFile['admitted']) =>
      self.admitted[group].some((each) => {
        const admitted = parsePrefix(each)
        return admitted && address && containsAddress(admitted, address)
      })
    if (isIn('host')) return { dockerNetworks, upstream: self.upstream }
    const holds = self.isDockerPending ? 'names' : undefined
    if (isIn('containers')) return { dockerNetworks, upstream: self.upstream, holds }
    return isIn('outside') ? { dockerNetworks, upstream: undefined } : undefined
  }
}

/** After a refusal, Docker asks a container's own resolvers from within the container. */
function upstreamOf(leased: LeasedContainer | undefined, ofHost: Upstream): Upstream | undefined {
  const { declaration } = leased ?? {}
  if (declaration?.hasOwnDns) return declaration.forwardTo && { servers: declaration.forwardTo }
  return declaration && isInternalOnly(declaration) ? undefined : ofHost
}

const indexSelfFile = memoized(({ containers, projectNames, searchDomains }: SelfFile) => ({
  byAddress: new Map(containers.flatMap((each) => each.addresses.map((text) => [text, each]))),
  projectNames: new Map(projectNames.map(([project, words]) => [project, new Set(words)])),
  dockerAliases: new Set(containers.flatMap(({ dockerAliases = [] }) => dockerAliases)),
  searchDomains: [
    ...new Set(searchDomains.concat(containers.flatMap((each) => each.declaration?.search ?? []))),
  ].map((domain) => `.${markSearchDomain(domain)}`),
}))

function indexDockerFile(containers: DockerFile) {
  const byName = new Map<string, DockerEndpoint[]>()
  const byAddress = new Map<string, DockerEndpoint>()
  for (const container of containers)
    for (const { network, addresses, names } of container.endpoints) {
      const endpoint = { network, addresses, container }
      for (const address of addresses) byAddress.set(address, endpoint)
      for (const key of names.map((name) => `${network} ${name}`))
        byName.set(key, [...(byName.get(key) ?? []), endpoint])
    }
  return { byName, byAddress }
}

/** Neighbouring addresses share a key, which saves an entry for each. */
export const keyOfAddress = (text: string): string =>
  text.slice(0, Math.max(text.lastIndexOf('.'), text.lastIndexOf(':')) + 1)

/** Returns the key of all names under `parent`, such as `.shop` for `shop`. */
export const keyOfSubdomains = (parent: string): string => suffixesOf(`.${parent}`).at(-1) ?? ''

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
