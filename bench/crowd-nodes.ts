/** Invents the nodes of a large cluster. Every process that asks gets the same ones, byte for byte. */

import { addressOf, prefixOf } from '../simulations/literal.ts'
import { type Pool, subnetAt } from '../src/core/ip/pool.ts'
import type { Entry, NodeRecord } from '../src/core/records/record.ts'
import { type KeyPair, keyPairFromSeed, sealer } from '../src/wire/signature.ts'
import { recordOf, seedOf } from './records.ts'

export const port = 7_871
/** Contains the addresses of all played nodes, inside the lab's LAN. */
export const network = '10.0.16.0/20'

export class CrowdNodes {
  readonly pool: Pool
  /** The real agent has the lowest id. So it dials all its neighbours, which is the costlier side. */
  readonly real: KeyPair
  readonly played: readonly KeyPair[]

  /** `size` is a power of two, so that the nodes fill the pool. */
  constructor(size: number) {
    this.pool = { prefix: prefixOf('172.16.0.0/12'), subnetLength: 12 + Math.log2(size) }
    const [real, ...played] = Array.from({ length: size }, (_, at) =>
      keyPairFromSeed(seedOf(at)),
    ).sort((a, b) => (a.id < b.id ? -1 : 1))
    if (!real) throw new Error('a cluster has a node')
    this.real = real
    this.played = played
  }

  /** The record of a played node. Each of its versions but the first announces another prefix. */
  entry(index: number, seqno = 1): Entry<NodeRecord> {
    const keys = this.played[index]
    if (!keys) throw new Error(`no node ${index}`)
    const address = playedAddress(index)
    const prefix = subnetAt(this.pool, BigInt(index))
    const record = recordOf(index, {
      origin: keys.id,
      version: { incarnation: 1, seqno },
      nextHops: [addressOf(address)],
      addresses: [`/ip4/${address}/tcp/${port}`],
      pools: [this.pool],
      claims: [{ prefix, fence: 0, state: 'confirmed', used: true, confirmedAtMs: 1.7e12 }],
      extras: seqno > 1 ? [prefixOf(`192.168.${seqno >> 8}.${seqno & 255}/32`)] : [],
      bootedAtMs: 1.7e12,
      moves: 0,
      tunnel: { port: 4_790, isAlways: false, hasGateway: true },
      paths: { probePort: port, mtu: 1_500, publicAddresses: [], alternates: [] },
    })
    return sealer(keys)(record)
  }
}

export const playedAddress = (index: number): string => `10.0.${16 + (index >> 8)}.${index & 255}`
