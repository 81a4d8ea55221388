/** Implements Stellar's network API. Calls that concern another node are forwarded to it. */

import grpc from '@grpc/grpc-js'
import { CallRefusedError, unwrapCommandResult } from '../../api/grpc-handlers.ts'
import type { ContainerAttachment, Lease } from '../../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../../core/ip/address.ts'
import { gatewayOf, type Pool, subnetAt, subnetCount } from '../../core/ip/pool.ts'
import { contains, type Prefix, parsePrefix } from '../../core/ip/prefix.ts'
import { shortenNodeName } from '../../core/records/node-name.ts'
import type { NodeRecord, SubnetClaim } from '../../core/records/record.ts'
import type { AgentCommand } from '../../core/vocabulary/event.ts'
import type { AgentControl } from '../../ports/agent-control.ts'

/** Stellar's clients match these exact error messages. */
const errorMessages = {
  noSubnets: 'no available subnets in network configuration',
  noSubnet: 'subnet not found',
  exhausted: 'IP allocation exhausted',
  routeExists: 'route exists in configuration',
} as const

/**
 * The most subnets in a `Subnets` response. Each takes about 36 bytes, and gRPC clients accept messages of up to 4 MiB
 * by default.
 */
const subnetsMax = 65_536
const idBytesMax = 1_024

/** Forwards an API call to the agent on `node`, and resolves with that agent's response. */
export type GrpcCallForwarder = (
  node: NodeRecord,
  method: string,
  request: object,
) => Promise<object>

interface Route {
  readonly cidr: string
  readonly target: string
}

type StringFields<Names extends string> = { readonly [Name in Names]: string }
type Empty = Readonly<Record<never, never>>

/** Implements Stellar's gRPC network service. On failure, a method rejects with a CallRefusedError. */
export class StellarNetworkService {
  readonly #operator: AgentControl
  readonly #forward: GrpcCallForwarder

  constructor(agentControl: AgentControl, forward: GrpcCallForwarder) {
    this.#operator = agentControl
    this.#forward = forward
  }

  async Info(): Promise<StringFields<'id'>> {
    return { id: 'stellar.services.network.v1' }
  }

  async AllocateSubnet({
    node,
  }: StringFields<'node'>): Promise<StringFields<'subnetCidr' | 'node'>> {
    const record = this.#known(node)
    const claim = preferredClaimOf(record)
    if (!claim) {
      if (this.#isSelf(record)) await this.#command({ type: 'claim' })
      throw new CallRefusedError(
        'no-subnet',
        errorMessages.noSubnets,
        grpc.status.RESOURCE_EXHAUSTED,
      )
    }
    return { subnetCidr: claim.prefix.text, node: node || record.name }
  }

  async GetSubnet({ node }: StringFields<'node'>): Promise<StringFields<'subnetCidr'>> {
    const claim = preferredClaimOf(this.#known(node))
    if (!claim) throw noSuchSubnet()
    return { subnetCidr: claim.prefix.text }
  }

  async Subnets(): Promise<{ readonly subnets: readonly StringFields<'cidr' | 'gateway'>[] }> {
    const pools = this.#operator.view().own.pools.filter(({ prefix }) => prefix.family === 4)
    return { subnets: pools.flatMap(subnetsOf) }
  }

  async DeallocateSubnet(request: StringFields<'subnetCidr' | 'node'>): Promise<Empty> {
    const prefix = requirePrefix(request.subnetCidr)
    const record = this.#find(request.node)
    if (!record?.claims.some((claim) => claim.prefix.text === prefix.text)) return {}
    if (this.#isSelf(record)) await this.#command({ type: 'give-up', prefix })
    else await this.#forwardTo(record, 'DeallocateSubnet', request)
    return {}
  }

  async AllocateIP(
    request: StringFields<'id' | 'subnetCidr' | 'node'>,
  ): Promise<StringFields<'ip' | 'node'>> {
    const { id, subnetCidr, node } = request
    const attachment = attachmentOf(id)
    const record = this.#known(node)
    if (!this.#isSelf(record)) {
      const { ip } = (await this.#forwardTo(record, 'AllocateIP', request)) as StringFields<'ip'>
      return { ip, node }
    }
    const held = this.#heldBy(attachment)
    if (held) return { ip: held.address.text, node: node || record.name }
    const within = subnetCidr === '' ? undefined : requirePrefix(subnetCidr)
    if (within) this.#mustLieIn(within, record)
    const result = await this.#operator.command({
      type: 'allocate',
      request: {
        attachment,
        name: '',
        addresses: [],
        families: [within?.family ?? this.#family()],
        ...(within && { within }),
        witness: { bootId: '', path: '', inode: '' },
        mac: '',
      },
    })
    if (!result.ok && result.code === 'exhausted') {
      throw new CallRefusedError('exhausted', errorMessages.exhausted)
    }
    const [lease] = unwrapCommandResult(result).leases ?? []
    return { ip: lease?.address.text ?? '', node: node || record.name }
  }

  /**
   * Returns an empty address for an unknown id, rather than an error. After an error, Stellar's plugin could not
   * delete the container.
   */
  async GetIP(request: StringFields<'id' | 'node'>): Promise<StringFields<'ip'>> {
    const record = this.#find(request.node)
    if (!record) return { ip: '' }
    if (!this.#isSelf(record)) {
      return (await this.#forwardTo(record, 'GetIP', request)) as StringFields<'ip'>
    }
    return { ip: this.#heldBy(attachmentOf(request.id))?.address.text ?? '' }
  }

  /** Releases a container's address. An invalid `ip`, such as Go's `<nil>`, is treated as if it had been omitted. */
  async ReleaseIP(request: StringFields<'id' | 'ip' | 'node'>): Promise<Empty> {
    const record = this.#find(request.node)
    if (!record) return {}
    if (this.#isSelf(record)) {
      const address = parseAddress(request.ip)
      const attachment = attachmentOf(request.id)
      await this.#command({ type: 'release', attachment, address })
    } else await this.#forwardTo(record, 'ReleaseIP', request)
    return {}
  }

  async Configure(): Promise<Empty> {
    await this.#command({ type: 'resync' })
    return {}
  }

  async AddRoute({ cidr, target }: Route): Promise<Empty> {
    const prefix = requirePrefix(cidr)
    const hop = parseAddress(target)
    const node = hop && this.#at(hop)
    if (!node) {
      const what = JSON.stringify(target)
      const message = `${what} is not the next hop of any node: Routes lists them`
      throw new CallRefusedError('unknown-target', message)
    }
    const holders = this.#holders(prefix)
    if (holders.some(({ origin }) => origin === node.origin)) return {}
    if (holders.length > 0) {
      throw new CallRefusedError('route-exists', errorMessages.routeExists)
    }
    if (this.#isSelf(node)) await this.#command({ type: 'announce', prefix })
    else await this.#forward(node, 'AddRoute', { cidr, target })
    return {}
  }

  async DeleteRoute(request: Route): Promise<Empty> {
    const prefix = requirePrefix(request.cidr)
    if (this.#claimants(prefix).length > 0) {
      const message = `${prefix.text} is the subnet of a node, and is removed only with that node: starling leave or evict`
      throw new CallRefusedError('is-claimed', message)
    }
    for (const node of this.#holders(prefix)) {
      if (this.#isSelf(node)) await this.#command({ type: 'withdraw', prefix })
      else await this.#forward(node, 'DeleteRoute', request)
    }
    return {}
  }

  async Routes(): Promise<{ readonly routes: readonly Route[] }> {
    const routes = this.#records().flatMap((record) =>
      [...confirmedClaims(record).map(({ prefix }) => prefix), ...record.extras].map((prefix) => ({
        cidr: prefix.text,
        target: nextHopOf(record, prefix.family),
      })),
    )
    return { routes: routes.sort((a, b) => (a.cidr < b.cidr ? -1 : a.cidr > b.cidr ? 1 : 0)) }
  }

  /** Forwards a call to a node, replacing the request's `node` field with that node's id. */
  #forwardTo(record: NodeRecord, method: string, request: object): Promise<object> {
    return this.#forward(record, method, { ...request, node: record.origin })
  }

  async #command(command: AgentCommand): Promise<void> {
    unwrapCommandResult(await this.#operator.command(command))
  }

  /** Finds a node by id or name. An empty string means this node. */
  #find(idOrName: string): NodeRecord | undefined {
    if (idOrName === '') return this.#operator.view().own
    const records = this.#records()
    const byId = records.find(({ origin }) => origin === idOrName)
    if (byId) return byId
    const [match, ...more] = records.filter(({ name }) => name === shortenNodeName(idOrName))
    if (more.length === 0) return match
    throw new CallRefusedError(
      'ambiguous-node',
      `${more.length + 1} nodes are named ${idOrName}: name one by its id (starling peers)`,
    )
  }

  #known(idOrName: string): NodeRecord {
    const record = this.#find(idOrName)
    if (!record) throw noSuchSubnet()
    return record
  }

  #isSelf({ origin }: NodeRecord): boolean {
    return origin === this.#operator.view().self
  }

  #at(address: Address): NodeRecord | undefined {
    return this.#records().find(({ nextHops }) =>
      nextHops.some(({ text: hop }) => hop === address.text),
    )
  }

  #claimants(prefix: Prefix): readonly NodeRecord[] {
    return this.#records().filter(({ claims }) =>
      claims.some((claim) => claim.prefix.text === prefix.text),
    )
  }

  #holders(prefix: Prefix): readonly NodeRecord[] {
    const announcers = this.#records().filter(({ extras }) =>
      extras.some((extra) => extra.text === prefix.text),
    )
    return [...this.#claimants(prefix), ...announcers]
  }

  /** Returns the records of all nodes, starting with this node's. */
  #records(): readonly NodeRecord[] {
    const { own, self, nodes } = this.#operator.view()
    return [own, ...nodes.map(({ record }) => record).filter(({ origin }) => origin !== self)]
  }

  #heldBy(attachment: ContainerAttachment): Lease | undefined {
    return this.#operator.view().ipam.of(attachment)[0]
  }

  #mustLieIn(within: Prefix, { claims }: NodeRecord): void {
    if (claims.some(({ prefix }) => contains(prefix, within))) return
    const subnets = claims.map(({ prefix }) => prefix.text).join(' or ')
    const message = `${within.text} is not in the subnet of this node: ${subnets || 'it has none'}`
    throw new CallRefusedError('address-outside', message)
  }

  /**
   * Chooses the address family for a new lease. Prefers IPv4, which Stellar expects. Falls back to IPv6 if this node
   * has only an IPv6 subnet.
   */
  #family(): Family {
    const [first, ...more] = this.#operator.view().ipam.subnets.map(({ prefix }) => prefix.family)
    return more.includes(4) ? 4 : (first ?? 4)
  }
}

const noSuchSubnet = (): CallRefusedError =>
  new CallRefusedError('no-subnet', errorMessages.noSubnet, grpc.status.NOT_FOUND)

const confirmedClaims = ({ claims }: NodeRecord): readonly SubnetClaim[] =>
  claims.filter(({ state }) => state === 'confirmed')

/** Returns a node's confirmed subnet claim. Prefers IPv4, because Stellar's plugin expects four-byte addresses. */
function preferredClaimOf(record: NodeRecord): SubnetClaim | undefined {
  const claims = confirmedClaims(record)
  return claims.find(({ prefix }) => prefix.family === 4) ?? claims[0]
}

function subnetsOf(pool: Pool): StringFields<'cidr' | 'gateway'>[] {
  const count = subnetCount(pool)
  if (count > subnetsMax) {
    const message = `pool ${pool.prefix.text} has ${count} subnets, more than the ${subnetsMax} that one answer holds`
    throw new CallRefusedError('too-many-subnets', message)
  }
  return Array.from({ length: Number(count) }, (_, index) => {
    const subnet = subnetAt(pool, BigInt(index))
    return { cidr: subnet.text, gateway: gatewayOf(subnet).text }
  })
}

const nextHopOf = ({ nextHops }: NodeRecord, family: Family): string =>
  (nextHops.find((hop) => hop.family === family) ?? nextHops[0])?.text ?? ''

function attachmentOf(id: string): ContainerAttachment {
  if (id === '') throw new CallRefusedError('invalid-id', 'id is empty: name the container')
  if (Buffer.byteLength(id) > idBytesMax) {
    throw new CallRefusedError('invalid-id', `id has more than ${idBytesMax} bytes`)
  }
  return { door: 'grpc', network: '', id, ifname: '' }
}

function requirePrefix(cidr: string): Prefix {
  const prefix = parsePrefix(cidr)
  if (prefix) return prefix
  throw new CallRefusedError(
    'invalid-prefix',
    `${JSON.stringify(cidr.slice(0, 64))} is not a subnet: write address/length, without host bits`,
  )
}
