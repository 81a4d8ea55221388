/** Tests how effects are performed: their order, what waits, and what follows from a failure. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { disabledNeighbourProxyConfig, type RouteChange } from '../../src/core/kernel/route.ts'
import { tunnelGuardTable } from '../../src/core/kernel/tables/tunnel-guard.ts'
import type { Effect, OwnNodeState } from '../../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../../src/core/vocabulary/event.ts'
import type { Firewall } from '../../src/ports/firewall.ts'
import type { Kernel } from '../../src/ports/kernel.ts'
import type { LeaseStore, Store } from '../../src/ports/store.ts'
import type { Transport } from '../../src/ports/transport.ts'
import { EffectRunner } from '../../src/runtime/effect-runner.ts'
import { makeRecord, parseAddressOrThrow, parsePrefixOrThrow, testNode } from '../core/fixtures.ts'

const node = testNode(1)
const entry = node.signer(makeRecord(node))

const ownAt = (incarnation: number): OwnNodeState => ({
  entry,
  incarnation,
  announced: [],
  gateways: [],
})
const persist = (incarnation: number): Effect => ({ type: 'persist-own', own: ownAt(incarnation) })
const publish: Effect = { type: 'publish', entry }
const reply: Effect = { type: 'reply', id: 7, result: { ok: true, message: '' } }
const dump: Effect = { type: 'dump-kernel' }
const change: RouteChange = {
  type: 'remove',
  key: { prefix: parsePrefixOrThrow('10.0.0.0/8'), metric: 0 },
}
const apply: Effect = { type: 'apply-routes', changes: [change] }
const question = { nextHop: parseAddressOrThrow('10.0.0.1'), ifindex: 0 }
const lookUp: Effect = { type: 'look-up-next-hops', questions: [question] }
const bridge: Effect = {
  type: 'reconcile',
  resource: 'bridge',
  desired: { name: 'br0', addresses: [], former: [], answers: disabledNeighbourProxyConfig },
}
const forwarding: Effect = {
  type: 'reconcile',
  resource: 'forwarding',
  desired: { families: [4], links: [] },
}
const firewall: Effect = {
  type: 'reconcile',
  resource: 'guard',
  table: tunnelGuardTable,
  desired: undefined,
}
const locate: Effect = { type: 'locate-uplink', subnets: [] }

/** Ports that record requests, and answer when the test lets them. */
class Ports {
  readonly log: string[] = []
  readonly events: AgentEvent[] = []
  /** How long route writes took. */
  readonly timed: number[] = []
  now = 0
  readonly #open: { what: string; resolve: () => void; reject: (error: unknown) => void }[] = []
  readonly runner: EffectRunner
  /** Requests that wait for the test's answer. */
  readonly held = new Set<string>()

  constructor() {
    const kernel: Kernel = {
      start: () => Promise.resolve(),
      stop: () => Promise.resolve(),
      dump: () => this.#asked('dump', { routes: [], links: [], addresses: [] }),
      apply: (changes) =>
        this.#asked(
          'apply',
          changes.map((made) => ({ change: made, outcome: 'done' as const })),
        ),
      lookUpNextHops: () => this.#asked('look-up', []),
      locateUplink: () => this.#asked('locate', { ifindex: 2, name: 'eth0', nextHops: [] }),
      configureBridge: () => this.#asked('bridge', undefined),
      configureTunnel: () => this.#asked('tunnel', undefined),
      configureWireguard: () => this.#asked('wireguard', {}),
      lookUpEffectiveRoutes: () => this.#asked('usage', []),
      scanBridge: () => this.#asked('scan', { answering: [], silentPorts: [] }),
      probeNeighbours: () => this.#asked('probe', { silent: [], answering: [] }),
      readRecentTraffic: () => Promise.resolve({ sent: [], heard: [] }),
      forgetNeighbours: (addresses) => this.#asked(`forget ${addresses.length}`, undefined),
      ensureForwarding: () => this.#asked('forwarding', { restored: [] }),
    }
    const store: Store = {
      load: () => Promise.resolve({ own: ownAt(0), known: [] }),
      persistOwnState: ({ incarnation }) => this.#asked(`persist ${incarnation}`, undefined),
      persistKnownEntries: () => this.#asked('remember', undefined),
      persistLists: () => this.#asked('store lists', undefined),
    }
    const leases: LeaseStore = {
      commit: (changes) => this.#asked(`leases ${changes.length}`, undefined),
      replace: (changes) => this.#asked(`leases anew ${changes.length}`, undefined),
    }
    const firewall: Firewall = {
      reconcile: () => this.#asked('firewall', {}),
      watch: () => undefined,
      lastWrittenTables: () => ({}),
      stop: () => Promise.resolve(),
    }
    const transport: Transport = {
      start: () => Promise.resolve(),
      stop: () => Promise.resolve(),
      setOnline: (isOnline) => this.log.push(`online ${isOnline}`),
      publish: () => this.log.push('publish'),
      reportVerdict: (id, verdict) => this.log.push(`judge ${id} ${verdict}`),
      send: (peer, { type }) => this.log.push(`send ${type} ${peer.length > 0}`),
      probe: (peer) => this.log.push(`probe ${peer.length > 0}`),
      dialBack: () => this.log.push('dial back'),
      setDigest: (root) => this.log.push(`digest ${root}`),
      disconnect: () => this.log.push('disconnect'),
      setWantedPeers: (peers) => this.log.push(`connect ${peers.length}`),
      setDiscoveredHosts: (neighbours) => this.log.push(`seek ${neighbours.length}`),
    }
    this.runner = new EffectRunner({
      clock: { now: () => this.now },
      kernel,
      store,
      leases,
      containers: { inspect: () => this.#asked('containers', []) },
      probes: { send: () => undefined },
      firewall,
      transport,
      telemetry: { note: ({ code }) => this.log.push(`note ${code}`) },
      deliver: (event) => this.events.push(event),
      reply: (id) => this.log.push(`reply ${id}`),
      stop: (exitCode) => this.log.push(`stop ${exitCode}`),
      onRoutesApplied: (tookMs) => this.timed.push(tookMs),
    })
  }

  /** Answers the oldest request of this kind. */
  answer(what: string, failure?: unknown): void {
    const at = this.#open.findIndex((question) => question.what === what)
    const [question] = at < 0 ? [] : this.#open.splice(at, 1)
    assert.ok(question, `nobody asked: ${what}`)
    if (failure === undefined) question.resolve()
    else question.reject(failure)
  }

  get types(): string[] {
    return this.events.map(({ type }) => type)
  }

  async #asked<T>(what: string, value: T): Promise<T> {
    this.log.push(what)
    if (!this.held.has(what)) return value
    await new Promise<void>((resolve, reject) => this.#open.push({ what, resolve, reject }))
    return value
  }
}

const quiet = () => new Promise<void>((resolve) => setImmediate(resolve))

describe('a batch of effects', () => {
  it('does not wait for the disk: the result of a write follows as an event', async () => {
    const ports = new Ports()
    ports.held.add('persist 1')
    ports.runner.perform([persist(1), publish, reply, apply])
    await quiet()
    assert.deepEqual(ports.log, ['persist 1', 'publish', 'reply 7', 'apply'])
    assert.deepEqual(ports.types, ['routes-applied'])
    ports.answer('persist 1')
    await quiet()
    assert.deepEqual(ports.events.at(-1), { type: 'own-persisted' })
  })

  it('continues if it cannot be stored, and says why', async () => {
    const ports = new Ports()
    ports.held.add('persist 1')
    ports.runner.perform([persist(1)])
    ports.answer('persist 1', new Error('no space left'))
    await quiet()
    assert.deepEqual(ports.events, [{ type: 'own-persisted', error: 'no space left' }])
  })

  it('is performed in order, but logging comes after what peers and the kernel wait for', async () => {
    const ports = new Ports()
    ports.runner.perform([
      { type: 'note', note: { code: 'kernel-forbidden' } },
      { type: 'send', peer: node.id, message: { type: 'probe', root: '' } },
      { type: 'connect', peers: [] },
      { type: 'verdict', id: 3, verdict: 'ignore' },
      { type: 'stop', exitCode: 1 },
    ])
    assert.deepEqual(ports.log, [
      'send probe true',
      'connect 0',
      'judge 3 ignore',
      'note kernel-forbidden',
      'stop 1',
    ])
  })
})

describe('the firewall', () => {
  it('is written beside the kernel, which does not wait for it', async () => {
    const ports = new Ports()
    ports.held.add('firewall')
    ports.runner.perform([firewall, apply])
    await quiet()
    assert.deepEqual(ports.types, ['routes-applied'])
    ports.answer('firewall')
    await quiet()
    assert.deepEqual(ports.types, ['routes-applied', 'reconciled'])
  })
})

describe('kernel work', () => {
  it('begins before anything is logged, if nothing else is under way', async () => {
    const ports = new Ports()
    ports.runner.perform([{ type: 'note', note: { code: 'kernel-forbidden' } }, apply])
    assert.equal(ports.log.at(-1), 'note kernel-forbidden')
    assert.equal(ports.log.length, 2)
  })

  it('is performed one after another, across batches', async () => {
    const ports = new Ports()
    ports.held.add('apply').add('dump')
    ports.runner.perform([apply, dump])
    ports.runner.perform([bridge, forwarding, lookUp])
    await quiet()
    assert.deepEqual(ports.log, ['apply'])
    ports.answer('apply')
    await quiet()
    assert.deepEqual(ports.log, ['apply', 'dump'])
    ports.answer('dump')
    await quiet()
    assert.deepEqual(ports.log, ['apply', 'dump', 'bridge', 'forwarding', 'look-up'])
    assert.deepEqual(ports.types, [
      'routes-applied',
      'kernel-dumped',
      'reconciled',
      'reconciled',
      'next-hops-looked-up',
    ])
  })

  it('is timed from its turn on if it writes routes', async () => {
    const ports = new Ports()
    for (const what of ['dump', 'apply']) ports.held.add(what)
    ports.runner.perform([dump, apply])
    await quiet()
    ports.now = 40
    ports.answer('dump')
    await quiet()
    ports.now = 47
    assert.equal(ports.runner.kernelWaitMs, 7)
    ports.answer('apply')
    await quiet()
    assert.deepEqual(ports.timed, [7])
    assert.equal(ports.runner.kernelWaitMs, 0)
  })

  it('is not delayed by a seed whose name resolves slowly', async () => {
    const ports = new Ports()
    ports.held.add('locate')
    ports.runner.perform([locate, dump])
    await quiet()
    assert.deepEqual(ports.types, ['kernel-dumped'])
    ports.answer('locate')
    await quiet()
    assert.deepEqual(ports.types, ['kernel-dumped', 'uplink-located'])
  })

  it('that fails becomes an event, and the next still runs', async () => {
    const ports = new Ports()
    for (const what of ['apply', 'dump', 'bridge', 'forwarding', 'locate']) ports.held.add(what)
    ports.runner.perform([apply, dump, bridge, forwarding, locate])
    for (const what of ['apply', 'dump', 'bridge', 'forwarding', 'locate']) {
      await quiet()
      ports.answer(what, new Error(`${what} failed`))
    }
    await quiet()
    assert.deepEqual(ports.events, [
      { type: 'routes-applied', results: [{ change, outcome: 'failed', error: 'apply failed' }] },
      { type: 'kernel-unreadable', reason: 'dump failed' },
      { type: 'reconciled', resource: 'bridge', outcome: { error: 'bridge failed' } },
      { type: 'reconciled', resource: 'forwarding', outcome: { error: 'forwarding failed' } },
      // An uplink without addresses would make all other hosts drop their routes to this one.
      { type: 'kernel-unreadable', reason: 'locate failed' },
    ])
    ports.runner.perform([publish])
    assert.ok(ports.log.includes('publish'))
  })

  it('that failed to look up next hops is not tried again at once', async () => {
    const ports = new Ports()
    ports.held.add('look-up')
    ports.runner.perform([lookUp])
    await quiet()
    ports.answer('look-up', 'not even an Error')
    await quiet()
    // An immediate dump would fail and ask again, in an endless loop.
    assert.deepEqual(ports.events, [{ type: 'kernel-unreadable', reason: 'not even an Error' }])
  })
})

describe('the known nodes', () => {
  const remember: Effect = { type: 'persist-known', known: [] }

  it('are stored without waiting, and a failure is a trouble until it works', async () => {
    const ports = new Ports()
    ports.held.add('remember')
    ports.runner.perform([remember, publish])
    assert.deepEqual(ports.log, ['remember', 'publish'])
    ports.answer('remember', new Error('read-only'))
    await quiet()
    ports.held.clear()
    ports.runner.perform([remember])
    await quiet()
    assert.deepEqual(
      ports.events.map((event) => event.type === 'problem-reported' && event.report),
      [
        { code: 'store-unwritable', subject: 'known nodes', reason: 'read-only', active: true },
        { code: 'store-unwritable', subject: 'known nodes', reason: '', active: false },
      ],
    )
  })
})
