/** A malicious member of a simulated cluster. It runs no agent, receives all gossip and can send arbitrary messages. */

import type { Pool } from '../../src/core/ip/pool.ts'
import type { Prefix } from '../../src/core/ip/prefix.ts'
import type { NodeId, NodeRecord, SignedEntry } from '../../src/core/records/record.ts'
import { decodeAndVerifyEntry } from '../../src/wire/codec.ts'
import { type KeyPair, keyPairFromSeed } from '../../src/wire/signature.ts'
import type { ForgedRecordAttack } from '../insider/record-attacks.ts'
import { RecordForger } from '../insider/record-forger.ts'
import type { SimulatedNetwork } from './network.ts'
import type { SimulatedTransport } from './transport.ts'
import type { SimulatedWorld } from './world.ts'

/** The insider's address. It is on the hosts' network, but no host uses it. */
const address = '192.168.250.250'
const port = 7946

export class CompromisedMember {
  /** Every prefix that the insider has ever claimed or announced. */
  readonly advertisedPrefixes = new Set<string>()
  readonly keys: KeyPair
  readonly #world: SimulatedWorld
  readonly #network: SimulatedNetwork
  readonly #forge: RecordForger
  readonly #transport: SimulatedTransport

  constructor(
    world: SimulatedWorld,
    network: SimulatedNetwork,
    { pool, addresses }: { readonly pool: Pool; readonly addresses: readonly string[] },
  ) {
    const random = world.random.fork()
    this.#world = world
    this.#network = network
    this.keys = keyPairFromSeed(random.bytes(32))
    this.#forge = new RecordForger({
      cluster: 'simulation',
      port,
      address,
      pool,
      randomBytes: (count) => random.bytes(count),
      // The attacker's clock is accurate.
      wallMs: () => Math.round(1_800_000_000_000 + world.now),
    })
    const transport = network.attach({
      id: this.keys.id,
      addresses: [`/ip4/${address}/tcp/${port}`],
      // List every host as a seed, so that this hostile member stays connected to all of them.
      seeds: addresses,
      hasMember: () => false,
      deliver: (event) => {
        if (event.type === 'gossip-received') transport.reportValidation(event.id, 'ignore')
      },
    })
    network.setOnline(transport, true)
    this.#transport = transport
  }

  /**
   * Sends forged records and tombstones to all nodes, both as sync messages and by gossip. Those that fail decoding or
   * signature verification are skipped, because they would never reach an agent's core.
   */
  publish(attack: ForgedRecordAttack, victims: readonly SignedEntry<NodeRecord>[]): void {
    const context = {
      forge: this.#forge,
      self: this.keys,
      victims: victims.map(({ body }) => body),
      latestEntryOf: (node: NodeId) => victims.find(({ body }) => body.origin === node),
      floodSize: 20,
    }
    for (const { envelope } of attack(context)) {
      const decoded = decodeAndVerifyEntry(envelope)
      if (!decoded.ok) continue
      const entry = decoded.value
      for (const { text } of prefixesAdvertisedIn(entry)) this.advertisedPrefixes.add(text)
      const remainMs = entry.body.kind === 'record' ? Number.POSITIVE_INFINITY : 3_600_000
      for (const connection of this.#transport.connections()) {
        const { id } = connection.otherEnd(this.#transport)
        const carried = [{ entry, remainMs }]
        this.#network.send(this.#transport, id, { type: 'delta', carried, want: [], last: false })
      }
      this.#network.publish(this.#transport, entry)
    }
    this.#world.trace.add(`${this.#world.now} an insider speaks`)
  }

  /** Stops the insider's process. Its host remains reachable. */
  stop(): void {
    this.#network.detach(this.#transport)
  }
}

const prefixesAdvertisedIn = ({ body }: SignedEntry): readonly Prefix[] =>
  body.kind === 'record' ? [...body.claims.map(({ prefix }) => prefix), ...body.extras] : []
