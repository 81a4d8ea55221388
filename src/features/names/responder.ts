/** Decides whether to refuse a DNS query, answer it from the cluster's names, or forward it to the host's resolvers. */

import { declarationOf, isInternalOnly } from '../../core/addresses/declared-networks.ts'
import type { Lease } from '../../core/addresses/lease.ts'
import { parseAddressFast } from '../../core/ip/fast-parser.ts'
import { containsAddress, type Prefix } from '../../core/ip/prefix.ts'
import type { Millis } from '../../core/step/rng.ts'
import type { AgentView } from '../../core/vocabulary/view.ts'
import { type Clock, pollUntil } from '../../ports/clock.ts'
import type { ContainerNamesView, DockerContainersView, DockerContainerView } from '../offers.ts'
import type { DnsForwarder } from './dns-forwarder.ts'
import type { DnsResponder } from './listener.ts'
import {
  type DnsQuery,
  type DnsTransport,
  decodeQuery,
  encodeFailure,
  encodeLookupResult,
  isQuery,
  rcode,
  truncateIfTooLong,
} from './message.ts'
import { PerClientConcurrencyLimiter } from './per-client-concurrency-limiter.ts'
import {
  answerFromContainerNames,
  answerFromDeclaredNetworks,
  type DnsLookupResult,
  mayBeQueryForContainerName,
} from './zone.ts'

export interface NameResponderDeps {
  readonly view: Pick<AgentView, 'self' | 'ipam' | 'services' | 'declaredNetworks'>
  readonly names: ContainerNamesView
  readonly forwarder: Pick<DnsForwarder, 'forward'>
  readonly clock: Clock
  readonly docker: DockerContainersView | undefined
  readonly allowFrom?: readonly Prefix[] | undefined
}

interface Client {
  readonly project: string
  /** True for a Compose container, whose queries come through Docker's embedded resolver. */
  readonly isComposeContainer: boolean
  readonly container: DockerContainerView | undefined
  /** The lease of a container with declared networks. */
  readonly member?: Lease | undefined
  /**
   * True if the client gets no outside names. A machine of `allowFrom` would make the host an open resolver. A
   * container may have only internal networks, or its own resolvers, which Docker asks after a refusal.
   */
  readonly isClusterOnly?: boolean | undefined
}

const clientWithoutProject: Client = {
  project: '',
  isComposeContainer: false,
  container: undefined,
}

/**
 * For up to this long after start-up, lookups wait for other nodes' current name lists to arrive. Afterwards, they are
 * answered from the stored lists.
 */
const initialSyncTimeoutMs = 3_000
const recheckMs = 20
const maxCachedClients = 4_096

export class NameResponder implements DnsResponder {
  readonly #deps: NameResponderDeps
  readonly #initialSyncDeadline: Millis
  readonly #delayedQueryLimiter = new PerClientConcurrencyLimiter({ each: 32, all: 1_024 })
  /**
   * The combined revision of the cluster's names and Docker's containers. The caches below are cleared when it changes.
   */
  #revision = -1
  /** Caches clients by their source address. */
  readonly #clients = new Map<string, Client>()
  /** The services and aliases of this host's Compose containers. */
  #composeAliases: ReadonlySet<string> | undefined
  #queryCounter = 0

  constructor(deps: NameResponderDeps) {
    this.#deps = deps
    this.#initialSyncDeadline = deps.clock.now() + initialSyncTimeoutMs
  }

  async isClientAllowed(client: string): Promise<boolean> {
    await pollUntil(
      this.#deps.clock,
      () => this.#identifyClient(client) !== undefined || !this.#isAwaitingDocker(client),
      { everyMs: recheckMs },
    )
    return this.#identifyClient(client) !== undefined
  }

  respond(
    bytes: Buffer,
    client: string,
    transport: DnsTransport,
  ): ReturnType<DnsResponder['respond']> {
    if (!isQuery(bytes)) return undefined
    const known = this.#identifyClient(client)
    const isEarly = this.#isAwaitingNames(client)
    const query = decodeQuery(bytes)
    if (Buffer.isBuffer(query)) return query
    if (known ? isEarly && this.#needsNames(query, known, client) : this.#isAwaitingDocker(client))
      return this.#delayedQueryLimiter.tryRun(client, () =>
        this.#respondLater(bytes, client, transport),
      )
    if (!known) return encodeFailure(query, rcode.refused)
    if (query.question.class !== 'IN') return encodeFailure(query, rcode.notImp)
    const found = this.#lookUp(query, known)
    if (!found && known.isClusterOnly) return encodeFailure(query, rcode.refused)
    if (!found) return this.#forward(query, client, transport)
    return encodeLookupResult(query, found, transport)
  }

  #lookUp({ question }: DnsQuery, client: Client): DnsLookupResult | undefined {
    const { view, names, docker } = this.#deps
    const { member } = client
    this.#queryCounter += 1
    const turn = this.#queryCounter
    const declared =
      member &&
      view.declaredNetworks?.resolve({
        name: question.name.toLowerCase(),
        client: member,
        docker,
        turn,
      })
    if (declared) return answerFromDeclaredNetworks(declared, question)
    return answerFromContainerNames(names, question, {
      project: client.project,
      hasDeclaredNetworks: member !== undefined,
      queryCounter: turn,
      services: view.services,
      resolveOnOtherNetworks: (name) => client.container?.resolve(name) ?? [],
      hasStarlingAddress: ({ text }) => docker?.containerAt(text)?.leased !== undefined,
      resolvesToOtherProject: (name) => client.isComposeContainer && this.#isComposeAlias(name),
    })
  }

  /** On a declared network, any name may be a container's, even `example.com`. */
  #needsNames({ question }: DnsQuery, { member }: Client, address: string): boolean {
    if (member || mayBeQueryForContainerName(question)) return true
    const { declaredNetworks, ipam } = this.#deps.view
    const source = this.#isAwaitingDocker(address) && parseAddressFast(address)
    const lease = source && ipam.at(source)
    return Boolean(lease && declaredNetworks && declaredNetworks.expectedKindOf(lease) !== 'plain')
  }

  /**
   * Identifies a DNS client by its source address. Returns undefined if it is not this host, one of its
   * containers, or a listed machine.
   */
  #identifyClient(client: string): Client | undefined {
    const { view, names, docker } = this.#deps
    const revision = names.revision + (docker?.revision ?? 0)
    if (revision !== this.#revision) {
      this.#revision = revision
      this.#clients.clear()
      this.#composeAliases = undefined
    }
    const known = this.#clients.get(client)
    if (known) return known
    const address = parseAddressFast(client)
    if (!address) return undefined
    const container = docker?.containerAt(client)
    const lease = view.ipam.at(container?.leased ?? address)
    if (!lease && !container && names.ownerOf(address) !== view.self) {
      if (names.isLocalClient(address)) return clientWithoutProject
      const isListed = this.#deps.allowFrom?.some((each) => containsAddress(each, address))
      return isListed ? { ...clientWithoutProject, isClusterOnly: true } : undefined
    }
    const { project = '' } = lease?.naming ?? {}
    const declaration = lease?.workload && declarationOf(lease.workload)
    const found = {
      project,
      member: declaration && lease,
      isClusterOnly: declaration && (declaration.hasOwnDns || isInternalOnly(declaration)),
      isComposeContainer: lease !== undefined && isComposeLease(lease),
      container,
    }
    if (this.#clients.size < maxCachedClients) this.#clients.set(client, found)
    return found
  }

  #isComposeAlias(name: string): boolean {
    this.#composeAliases ??= new Set(
      this.#deps.view.ipam.leases().filter(isComposeLease).flatMap(aliasesOf),
    )
    return this.#composeAliases.has(name)
  }

  #isAwaitingNames(client: string): boolean {
    const { names, clock } = this.#deps
    return (
      (!names.isInSync && clock.now() < this.#initialSyncDeadline) || this.#isAwaitingDocker(client)
    )
  }

  #isAwaitingDocker(client: string): boolean {
    return this.#deps.docker?.isPending(client) ?? false
  }

  async #respondLater(
    bytes: Buffer,
    client: string,
    transport: DnsTransport,
  ): Promise<Buffer | undefined> {
    await pollUntil(this.#deps.clock, () => !this.#isAwaitingNames(client), { everyMs: recheckMs })
    return this.respond(bytes, client, transport)
  }

  async #forward(query: DnsQuery, client: string, transport: DnsTransport): Promise<Buffer> {
    const response = await this.#deps.forwarder.forward(query.bytes, client, transport)
    return response
      ? truncateIfTooLong(query, response, transport)
      : encodeFailure(query, rcode.servFail)
  }
}

const isComposeLease = ({ attachment, naming }: Lease): boolean =>
  attachment.door === 'docker' && Boolean(naming?.project)

function aliasesOf({ naming }: Lease): string[] {
  const end = `.${naming?.project}`
  return (naming?.names ?? []).flatMap((name) =>
    name.endsWith(end) ? name.slice(0, -end.length) : [],
  )
}
