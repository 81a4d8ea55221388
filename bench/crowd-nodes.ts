/** Invents the nodes of a large cluster. Every process that asks gets the same ones, byte for byte. */

import { parseAddressOrThrow, parsePrefixOrThrow } from '../simulations/parse-or-throw.ts'
import { Random } from '../simulations/sim/random.ts'
import { selectGossipNeighbours } from '../src/core/gossip/peer-overlay.ts'
import { address } from '../src/core/ip/address.ts'
import { type Pool, subnetAt } from '../src/core/ip/pool.ts'
import { comparePrefixes, prefix } from '../src/core/ip/prefix.ts'
import { emptyPagedList, type PagedList, replaceAllLinesOfList } from '../src/core/lists/pages.ts'
import { type NodeRecord, recordLimits, type SignedEntry } from '../src/core/records/record.ts'
import { truncatedSha256 } from '../src/wire/lists.ts'
import { createEntrySigner, type KeyPair, keyPairFromSeed } from '../src/wire/signature.ts'
import { recordOf, seedOf } from './records.ts'

export const port = 7_871
/** Contains the addresses of all played nodes, inside the lab's LAN. */
export const network = '10.0.16.0/20'

export interface CrowdShape {
  /** A power of two, so that the nodes fill the pool. */
  readonly size: number
  /** How many nodes have real agents. Default: 1. */
  readonly real?: number
  /** Containers with a name on each played node. */
  readonly names?: number
  /** Each has a second name inside its project. */
  readonly hasAliases?: boolean
  /** Services in the cluster, each with a container on three played nodes. */
  readonly services?: number
  /** How many played nodes share the labels of ten containers each. */
  readonly sharingHosts?: number
  /** How often a tenth of the hosts can be lost and return. */
  readonly outages?: number
  readonly latecomers?: Latecomers
}

/** Nodes that are missing at first. Each announces as many prefixes as it may. */
export interface Latecomers {
  readonly count: number
  /** `equal`: all announce the same prefixes. `nested`: each has its own, of all lengths, inside those of the others. */
  readonly prefixes: 'equal' | 'nested'
}

export const announcedNetwork = parsePrefixOrThrow('100.0.0.0/8')

export class CrowdNodes {
  readonly shape: CrowdShape
  readonly pool: Pool
  /**
   * The first has the lowest id. So it dials all its neighbours, which is the costlier side. The others are just too far
   * along the ring to be among them.
   */
  readonly real: readonly KeyPair[]
  readonly played: readonly KeyPair[]
  /** Indexes of the played nodes to which real agents connect. */
  readonly neighbours: readonly number[]
  /** Indexes of the played nodes that an outage takes. */
  readonly lost: readonly number[]
  /** Indexes of the latecomers. The highest id comes first, so that each one displaces the one before it. */
  readonly late: readonly number[]

  readonly #lists = new Map<number, ReadonlyMap<string, PagedList>>()

  constructor(shape: CrowdShape) {
    const { size, real = 1 } = shape
    this.shape = shape
    this.pool = {
      prefix: parsePrefixOrThrow('172.16.0.0/12'),
      subnetLength: shape.services ? 22 : 12 + Math.log2(size),
    }
    const all = Array.from({ length: size }, (_, at) => keyPairFromSeed(seedOf(at))).sort((a, b) =>
      a.id < b.id ? -1 : 1,
    )
    this.real = all.filter((_, at) => at % 3 === 0 && at / 3 < real)
    this.played = all.filter((keys) => !this.real.includes(keys))
    const ids = all.map(({ id }) => id)
    const neighboursAmong = (members: typeof ids) =>
      this.real.flatMap(({ id }) => selectGossipNeighbours(id, members))
    const near = new Set(neighboursAmong(ids))
    this.late = this.played
      .flatMap(({ id }, at) => (near.has(id) ? [] : at))
      .slice(0, shape.latecomers?.count ?? 0)
      .reverse()
    const lateIds = new Set(this.late.map((index) => this.#keysOf(index).id))
    for (const id of neighboursAmong(ids.filter((each) => !lateIds.has(each)))) near.add(id)
    this.neighbours = this.played.flatMap(({ id }, at) => (near.has(id) ? at : []))
    this.lost = this.played.flatMap(({ id }, at) => (at % 10 === 5 && !near.has(id) ? at : []))
  }

  /** The four watchers of each lost host report it. Then it refutes that, and they withdraw their reports. */
  outage(incarnation: number): [loss: SignedEntry[], recovery: SignedEntry[]] {
    const watchers = (index: number, seqno: number, observed: NodeRecord['observed']) =>
      [-2, -1, 1, 2].map((by) =>
        this.entry(index + by, { version: { incarnation: 1, seqno }, observed }),
      )
    return [
      this.lost.flatMap((index) => {
        const node = this.#keysOf(index).id
        return watchers(index, 2 * incarnation, [
          { node, incarnation, observer: 1, state: 'host-down' },
        ])
      }),
      this.lost.flatMap((index) => [
        this.entry(index, { version: { incarnation: incarnation + 1, seqno: 1 } }),
        ...watchers(index, 2 * incarnation + 1, []),
      ]),
    ]
  }

  arrival(): SignedEntry[] {
    return this.late.map((index) => {
      const random = new Random(this.shape.latecomers?.prefixes === 'equal' ? 0 : index)
      const extras = Array.from({ length: recordLimits.extras }, (_, at) => {
        const offset = BigInt(random.below(2 ** 24))
        return prefix(4, announcedNetwork.first + offset, Math.min(8 + at, 32))
      })
      const distinct = new Map(extras.map((each) => [each.text, each]))
      return this.entry(index, { extras: [...distinct.values()].sort(comparePrefixes) })
    })
  }

  /** The record of a played node. */
  entry(index: number, more: Partial<NodeRecord> = {}): SignedEntry<NodeRecord> {
    const keys = this.#keysOf(index)
    const place = playedAddress(index)
    // The real agent takes the lowest free subnet, which is that of the last latecomer.
    const subnet = subnetAt(
      this.pool,
      BigInt(index === this.late.at(-1) ? this.played.length : index),
    )
    const lists = [...this.listsOf(index)].map(([name, { root }]) => ({
      name,
      root,
      added: '',
      removed: '',
    }))
    const record = recordOf(index, {
      origin: keys.id,
      nextHops: [parseAddressOrThrow(place)],
      addresses: [`/ip4/${place}/tcp/${port}`],
      pools: [this.pool],
      claims: [{ prefix: subnet, fence: 0, state: 'confirmed', used: true, confirmedAtMs: 1.7e12 }],
      bootedAtMs: 1.7e12,
      moves: 0,
      tunnel: { port: 4_790, isUsedOnLan: false, hasGateway: true },
      paths: { probePort: port, mtu: 1_500, publicAddresses: [], alternates: [] },
      lists,
      ...more,
    })
    return createEntrySigner(keys)(record)
  }

  /** The lists of a played node, by name. */
  listsOf(index: number): ReadonlyMap<string, PagedList> {
    const known = this.#lists.get(index)
    if (known) return known
    const { names = 0, services = 0, sharingHosts = 0, hasAliases } = this.shape
    const { first } = subnetAt(this.pool, BigInt(index))
    const addressAt = (at: number) => address(4, first + BigInt(at + 2)).text
    const ofNames = Array.from({ length: names }, (_, at) => {
      const alias = hasAliases ? ` service-${at}.project${index}` : ''
      return `${addressAt(at)} ${nameOf(index, at)}${alias}`
    })
    const ofServices = Array.from({ length: 3 * services }, (_, at) => at)
      .filter((at) => at % this.played.length === index)
      .flatMap((at, own) => {
        const service = Math.floor(at / 3)
        return [
          `api/p${service} @${serviceAddressOf(service)},1700000000`,
          `api/p${service},${addressAt(own)} #p${service}-api-1 +${addressAt(own)}`,
        ]
      })
    const lists = new Map<string, PagedList>()
    if (names > 0)
      lists.set('names', replaceAllLinesOfList(emptyPagedList, ofNames, truncatedSha256))
    if (services > 0)
      lists.set('services', replaceAllLinesOfList(emptyPagedList, ofServices, truncatedSha256))
    if (index < sharingHosts) {
      const ofLabels = Array.from({ length: 10 }, (_, at) =>
        sharedLineOf(addressAt(at), nameOf(index, at)),
      )
      lists.set('labels', replaceAllLinesOfList(emptyPagedList, ofLabels, truncatedSha256))
    }
    this.#lists.set(index, lists)
    return lists
  }

  #keysOf(index: number): KeyPair {
    const keys = this.played[index]
    if (!keys) throw new Error(`no node ${index}`)
    return keys
  }
}

export const nameOf = (host: number, container: number): string =>
  `project${host}-service-${container}`

/** Six labels, as the median container with Traefik's labels has in public Compose files. */
export function sharedLineOf(address: string, name: string): string {
  const router = `traefik.http.routers.${name}`
  const labels = [
    ['traefik.enable', 'true'],
    [`${router}.rule`, `Host(\`${name}.example.com\`)`],
    [`${router}.entrypoints`, 'websecure'],
    [`${router}.tls.certresolver`, 'letsencrypt'],
    [`${router}.middlewares`, 'secure-headers@file'],
    [`traefik.http.services.${name}.loadbalancer.server.port`, '8080'],
  ]
  const facts = {
    name,
    project: name,
    service: 'web',
    labels,
    ports: ['8080/tcp'],
    health: 'healthy',
  }
  return `${address} ${JSON.stringify(facts)}`
}

/** In the last block of the pool, for which a crowd with services leaves room. */
export const serviceAddressOf = (service: number): string =>
  `172.31.${192 + Math.floor(service / 250)}.${1 + (service % 250)}`

export const playedAddress = (index: number): string => `10.0.${16 + (index >> 8)}.${index & 255}`
