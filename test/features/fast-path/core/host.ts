/** Runs an agent's core with the fast path, and plays the feature's adapter. */

import assert from 'node:assert/strict'
import type { Address } from '../../../../src/core/ip/address.ts'
import type { Millis } from '../../../../src/core/step/rng.ts'
import { createStateMachine } from '../../../../src/features/fast-path/core/fast-path.ts'
import type {
  DesiredFlowtable,
  FlowtableDevice,
} from '../../../../src/features/fast-path/core/flowtable.ts'
import { fastPathTable } from '../../../../src/features/fast-path/core/table.ts'
import { TestCluster, type TestHost, type TestHostOptions } from '../../../core/agent/harness.ts'
import { testNode } from '../../../core/fixtures.ts'

const stepMs = 10

export class FastPathHost {
  readonly cluster = new TestCluster()
  readonly host: TestHost
  readonly writes: { readonly at: Millis; readonly flowtable: DesiredFlowtable | undefined }[] = []
  /** The names of the bridge's ports. */
  ports: readonly string[] = []
  /** The subnets with which connections are offloaded. */
  busy: readonly Address[] = []
  /** How writes end. */
  outcome: 'written' | { readonly error: string | undefined } = 'written'
  #effectsSeen = 0

  constructor({ stateMachines = [], featureTables = [], ...options }: TestHostOptions = {}) {
    this.host = this.cluster.startHost(testNode(1), {
      ...options,
      stateMachines: [...stateMachines, createStateMachine],
      featureTables: [...featureTables, fastPathTable],
    })
  }

  get flowtable(): DesiredFlowtable | undefined {
    return this.writes.at(-1)?.flowtable
  }

  get devices(): string[] {
    return this.flowtable?.devices.map(({ name }) => name) ?? assert.fail('no flowtable')
  }

  elementsOf(set: string): readonly string[] | undefined {
    return this.flowtable?.rules.sets.find(({ name }) => name === set)?.elements
  }

  /** Starts further hosts, which have no fast path, and lets all settle. */
  addPeers(count: number): TestHost[] {
    const peers = Array.from({ length: count }, (_, at) =>
      this.cluster.startHost(testNode(at + 2), { hasSeeds: true }),
    )
    this.cluster.connectAll()
    this.advance(10_000)
    return peers
  }

  advance(ms: Millis): void {
    for (let left = ms; left > 0; left -= stepMs) {
      this.cluster.advance(stepMs)
      this.#answerEffects()
    }
  }

  /** Returns how many writes there are in the next `ms`. */
  countWritesWithin(ms: Millis): number {
    const before = this.writes.length
    this.advance(ms)
    return this.writes.length - before
  }

  #answerEffects(): void {
    const { host, outcome } = this
    for (const each of host.effects.slice(this.#effectsSeen)) {
      if (each.type !== 'feature') continue
      const { effect } = each
      if (effect.type === 'read-flowtable-ports')
        host.push({ type: 'flowtable-ports-read', ports: this.ports.map(toDevice) })
      if (effect.type === 'read-busy-subnets')
        host.push({ type: 'busy-subnets-read', addresses: this.busy })
      if (effect.type !== 'write-flowtable') continue
      this.writes.push({ at: this.cluster.now, flowtable: effect.flowtable })
      host.push(
        outcome === 'written'
          ? { type: 'flowtable-written' }
          : { type: 'flowtable-lost', ...outcome },
      )
    }
    this.#effectsSeen = host.effects.length
  }
}

const toDevice = (name: string, at: number): FlowtableDevice => ({
  name,
  ifindex: 100 + at,
  mtu: 1500,
})
