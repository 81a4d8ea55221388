/** Shows that each checker of the simulator notices a faulty agent, by tampering with its events, effects or view. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import type { SimulatedCluster } from '../../simulations/sim/cluster.ts'
import { DecisionChecker } from '../../simulations/sim/decision-checker.ts'
import { compareWithFreshCluster } from '../../simulations/sim/fresh-cluster.ts'
import type { SimulatedHost } from '../../simulations/sim/host.ts'
import { distributeClusterKey, rotateClusterKey } from '../../simulations/sim/keys.ts'
import type { Violation } from '../../simulations/sim/observed.ts'
import {
  defaultScenarioPool,
  firstHostAsSeed,
  ownedRoutesOf,
} from '../../simulations/sim/scenario.ts'
import { simulate } from '../../simulations/sim/simulate.ts'
import {
  spreadHostsOverNatSites,
  startCheckingForPlaintextLeaks,
} from '../../simulations/sim/sites.ts'
import { stagedEncryption } from '../../simulations/sim/stageable-setting.ts'
import { loadOwnSignedRecord } from '../../simulations/sim/stored.ts'
import type { Agent } from '../../src/core/agent/agent.ts'
import type { Effect } from '../../src/core/vocabulary/effect.ts'
import type { AgentEvent } from '../../src/core/vocabulary/event.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'

interface Sabotage {
  readonly checker: string
  /** Must match one of the checker's violations. */
  readonly reports: RegExp
  readonly story: Story
  /** Applies to the second of three hosts. */
  readonly harm: (host: SimulatedHost, cluster: SimulatedCluster) => void
}

interface Story {
  /** Without seeds, each host starts as a cluster of its own. */
  readonly seeds?: () => readonly number[]
  /** Calls `harm` at the moment from which the agent is faulty. */
  readonly play: (swarm: SimulatedCluster, harm: () => void) => void
}

const settleMs = 10_000
const contested = parseAddressOrThrow('172.16.0.9')

const coldStart: Story = {
  play: (cluster, harm) => {
    harm()
    start(cluster)
  },
}

/** The cluster settles, the harm is done, `act` runs, and the cluster must settle again. */
const later = (act: (cluster: SimulatedCluster, host: SimulatedHost) => void): Story => ({
  play: (cluster, harm) => {
    start(cluster)
    harm()
    act(cluster, cluster.host(1))
    cluster.settle('after', settleMs)
  },
})

const announcement = later((cluster) => {
  cluster.command(cluster.host(0), { type: 'announce', prefix: parsePrefixOrThrow('10.9.0.0/24') })
  cluster.command(cluster.host(0), { type: 'withdraw', prefix: parsePrefixOrThrow('10.9.0.0/24') })
})
const containers = later((cluster, host) => cluster.allocate(host, 2))
const quietMinute = later((cluster) => cluster.monitor.expectNoActivity('idle'))
const resync = later((cluster, host) => {
  cluster.monitor.withTrafficChecks(() => {
    cluster.command(host, { type: 'resync' })
    cluster.monitor.expectStableSubnets('resync', 2_000)
  })
})
const restart = later((cluster, host) => {
  cluster.crash(host)
  cluster.start([host], 0)
})
const hostDies = later((cluster) => cluster.powerOff(cluster.host(2)))
const comparison = later((cluster) => cluster.violations.push(...compareWithFreshCluster(cluster)))

/** Three clusters of one host have the same subnet, and two of them the same container address. Then they meet. */
const merger: Story = {
  seeds: () => [],
  play: (cluster, harm) => {
    cluster.start(cluster.hosts, 0)
    cluster.monitor.runUnmeasured(settleMs)
    for (const host of cluster.hosts.slice(0, 2)) cluster.allocateAt(host, contested)
    harm()
    for (const host of cluster.hosts.slice(1)) host.connectNow(cluster.host(0))
    cluster.settle('met', 30_000)
  },
}

const encrypted: Story = {
  play: (cluster, harm) => {
    spreadHostsOverNatSites(cluster, 3)
    start(cluster)
    startCheckingForPlaintextLeaks(cluster)
    harm()
    cluster.command(cluster.host(1), { type: 'resync' })
    cluster.monitor.runUnmeasured(2_000)
    cluster.settle('after', settleMs)
  },
}

/** Plays `act` while the checkers of the operator's decisions watch. */
function withDecisions(cluster: SimulatedCluster, act: (checker: DecisionChecker) => void): void {
  const checker = new DecisionChecker(cluster, [stagedEncryption])
  checker.start()
  act(checker)
  checker.stop()
}

const lockOut: Story = {
  play: (cluster, harm) => {
    distributeClusterKey(cluster)
    start(cluster)
    harm()
    withDecisions(cluster, (checker) => {
      const stolen = cluster.host(2)
      cluster.markStolen(stolen)
      const line = rotateClusterKey(cluster, cluster.host(1), [stolen])
      cluster.world.runFor(100)
      checker.recordLockOut(line.key)(stolen)
      cluster.world.runFor(settleMs)
    })
  },
}

const restartAfterRollout: Story = {
  play: (cluster, harm) => {
    for (const host of cluster.hosts) {
      stagedEncryption.set(host, cluster.world.random)
      host.configOverrides = { staged: ['encrypt'] }
    }
    start(cluster)
    withDecisions(cluster, () => {
      cluster.crash(cluster.host(1))
      harm()
      cluster.start([cluster.host(1)], 0)
      cluster.world.runFor(settleMs)
    })
  },
}

const watchedMinutes = later((cluster) =>
  withDecisions(cluster, () => cluster.world.runFor(180_000)),
)

const sabotages: Readonly<Record<string, Sabotage>> = {
  'hears no news': {
    checker: 'agreement',
    reports: /^root /,
    story: announcement,
    harm: (host) => ignore(host, 'gossip-received', 'sync-received'),
  },
  'keeps a subnet that another node has': {
    checker: 'uniqueness',
    reports: /172\.16\.0\.0\/22 is also/,
    story: merger,
    harm: (_, cluster) => {
      for (const host of cluster.hosts) ignore(host, 'gossip-received', 'sync-received')
    },
  },
  'keeps an address that a container of another host has': {
    checker: 'leases-live',
    reports: /172\.16\.0\.9 is also/,
    story: merger,
    harm: (_, cluster) => {
      for (const host of cluster.hosts) ignore(host, 'gossip-received', 'sync-received')
    },
  },
  'never claims a subnet': {
    checker: 'claiming',
    reports: /has free subnets/,
    story: coldStart,
    harm: (host) => ignore(host, 'kernel-dumped'),
  },
  'keeps its route to a dead host': {
    checker: 'convergence',
    reports: /leads elsewhere/,
    story: hostDies,
    harm: (host) => onEffect(host, (effect) => (effect.type === 'apply-routes' ? [] : [effect])),
  },
  'does not know the name of an address': {
    checker: 'names',
    reports: /is missing/,
    story: containers,
    harm: (host) =>
      onView(host, ({ names }) => ({
        ...(names && {
          names: {
            revision: names.revision,
            isInSync: true,
            lacksRedirect: false,
            isLocalClient: () => false,
            resolve: () => [],
            hasSubdomains: () => false,
            nameOf: () => undefined,
            ownerOf: () => undefined,
            all: () => [],
          },
        }),
      })),
  },
  'gossips without end': {
    checker: 'flood',
    reports: /floods gossip/,
    story: announcement,
    harm: (host) =>
      onEffect(host, (effect) => {
        const entry = loadOwnSignedRecord(host)
        const again = entry ? Array<Effect>(100).fill({ type: 'publish', entry }) : []
        return [effect, ...again]
      }),
  },
  'gives up its subnet for nobody': {
    checker: 'no-theft',
    reports: /was lost to nobody/,
    story: resync,
    harm: giveUpAtResync,
  },
  'loses its subnet while it must keep it': {
    checker: 'theft',
    reports: /^it lost/,
    story: later((cluster, host) => {
      host.command({ type: 'resync' })
      cluster.monitor.expectStableSubnets('resync', 2_000)
    }),
    harm: giveUpAtResync,
  },
  'answers no command': {
    checker: 'scenario',
    reports: /no answer/,
    story: resync,
    harm: (host) => ignore(host, 'command'),
  },
  'publishes without news': {
    checker: 'quiet',
    reports: /^published went/,
    story: quietMinute,
    harm: (host, cluster) => {
      const entry = cluster.ownEntryOf(host) ?? assert.fail('no record')
      addEffect(host, 'deadline', { type: 'publish', entry })
    },
  },
  'grants addresses without storing them': {
    checker: 'durable',
    reports: /is not held/,
    story: containers,
    harm: (host) =>
      onEffect(host, (effect) => [
        effect.type === 'persist-leases' ? { ...effect, changes: [] } : effect,
      ]),
  },
  'grants one address twice': {
    checker: 'durable',
    reports: /was granted to/,
    story: containers,
    harm: (host) =>
      onEffect(host, (effect) => {
        if (effect.type !== 'reply' || !effect.result.ok) return [effect]
        const leases = (effect.result.leases ?? []).map((one) => ({ ...one, address: contested }))
        return [{ ...effect, result: { ...effect.result, leases } }]
      }),
  },
  'alters the records of others': {
    checker: 'authentic',
    reports: /never said that/,
    story: resync,
    harm: (host) =>
      onView(host, ({ nodes }) => ({
        nodes: nodes.map((node) => ({ ...node, record: { ...node.record, name: 'altered' } })),
      })),
  },
  'publishes two records of one version': {
    checker: 'versions',
    reports: /two records/,
    story: restart,
    harm: (host, cluster) => {
      const entry = cluster.ownEntryOf(host) ?? assert.fail('no record')
      addEffect(host, 'started', { type: 'publish', entry: { ...entry, hash: 'another' } })
    },
  },
  'removes a route before in-sync': {
    checker: 'in-sync-gate',
    reports: /removed before in-sync/,
    story: restart,
    harm: (host) => addEffect(host, 'started', routeRemoval(host)),
  },
  'removes a route for a moment': {
    checker: 'traffic',
    reports: /no packets pass/,
    story: resync,
    harm: (host) => addEffect(host, 'command', routeRemoval(host)),
  },
  'removes an encrypted route while the kill switch is gone': {
    checker: 'no-plaintext',
    reports: /leak/,
    story: encrypted,
    harm: (host) => {
      host.adapterFaults.set('firewall', 'hung')
      host.kernel.firewall = {}
      addEffect(host, 'command', routeRemoval(host))
    },
  },
  "lets decrypted packets follow another program's route": {
    checker: 'no-plaintext',
    reports: /leak/,
    story: encrypted,
    harm: (host, cluster) => {
      const { kernel } = host
      const { killSwitch = assert.fail('no kill switch') } = kernel.firewall
      host.adapterFaults.set('firewall', 'hung')
      kernel.firewall = { ...kernel.firewall, killSwitch: { ...killSwitch, deliveries: [] } }
      const target = {
        type: 'via',
        nextHop: parseAddressOrThrow('192.168.9.9'),
        ifindex: 2,
      } as const
      const prefix = parsePrefixOrThrow(cluster.subnetOf(host) ?? '')
      kernel.putRoute({ prefix, metric: 0, target, otherTable: 52, owned: false })
      kernel.setRule(52, 'present')
    },
  },
  'has routes into a WireGuard device that delivers nothing': {
    checker: 'encrypted-delivery',
    reports: /no packets reach/,
    story: encrypted,
    harm: ({ wireguard }) => {
      wireguard.isBlocked = true
    },
  },
  'has more connections than a full mesh': {
    checker: 'few-connections',
    reports: /34 connections/,
    story: quietMinute,
    harm: (host) => onView(host, ({ nodes }) => ({ nodes: Array(17).fill(nodes).flat() })),
  },
  'never says that it agrees': {
    checker: 'truth',
    reports: /does not say/,
    story: quietMinute,
    harm: (host) =>
      onView(host, ({ convergence }) => ({ convergence: { ...convergence, digestsEqual: false } })),
  },
  'keeps the record of a locked-out host': {
    checker: 'locked-out',
    reports: /it admits/,
    story: lockOut,
    harm: (host) => {
      const nodes = host.agent?.view().nodes ?? []
      onView(host, () => ({ nodes }))
    },
  },
  'keeps its route to a locked-out host': {
    checker: 'locked-out',
    reports: /it sends packets/,
    story: lockOut,
    harm: (host) => {
      onEffect(host, (effect) => (effect.type === 'apply-routes' ? [] : [effect]))
      onView(host, ({ convergence }) => ({ convergence: { ...convergence, kernelEqual: true } }))
    },
  },
  'forgets that a setting is in effect': {
    checker: 'in-effect',
    reports: /waits for the other hosts again/,
    story: restartAfterRollout,
    harm: (host) => {
      const { own, ...rest } = host.store.load()
      host.store.restoreFrom({ ...rest, own: { ...own, inEffect: [] } })
      host.enforcedSettings = []
      host.kernel.reboot()
    },
  },
  'removes the rules of a setting': {
    checker: 'in-effect',
    reports: /removed the rules/,
    story: restartAfterRollout,
    harm: (host) =>
      onEffect(host, (effect) => [
        effect.type === 'reconcile' && effect.resource === 'killSwitch'
          ? ({ ...effect, desired: undefined } as Effect)
          : effect,
      ]),
  },
  'does not converge, and does not say why': {
    checker: 'explained',
    reports: /names no problem/,
    story: watchedMinutes,
    harm: (host) =>
      onView(host, ({ convergence }) => ({ convergence: { ...convergence, converged: false } })),
  },
  'ends by itself': {
    checker: 'running',
    reports: /no agent runs/,
    story: quietMinute,
    harm: (host) => addEffect(host, 'deadline', { type: 'stop', exitCode: 1 }),
  },
  throws: {
    checker: 'total',
    reports: /too much/,
    story: coldStart,
    harm: (host) => onStep(host, () => assert.fail('too much')),
  },
  'goes on suspecting nodes that are back': {
    checker: 'afresh',
    reports: /only here: host-000 is suspect/,
    story: comparison,
    harm: (host) =>
      onView(host, ({ nodes }) => ({
        nodes: nodes.map((node) => ({ ...node, liveness: 'suspect' })),
      })),
  },
}

describe('an agent that', () => {
  for (const [fault, { checker, reports, story, harm }] of Object.entries(sabotages)) {
    it(`${fault} is found by the checker ${checker}`, () => {
      const found = violationsIn(story, harm)
      assert.ok(
        found.some((one) => one.checker === checker && reports.test(one.message)),
        JSON.stringify(found, undefined, 1),
      )
    })
  }

  it('nobody tampers with passes all these stories', () => {
    for (const story of new Set(Object.values(sabotages).map(({ story }) => story)))
      assert.deepEqual(
        violationsIn(story, () => undefined),
        [],
      )
  })
})

function violationsIn(
  { seeds = firstHostAsSeed, play }: Story,
  harm: Sabotage['harm'],
): Violation[] {
  const scenario = {
    name: 'sabotage',
    guarantee: '',
    nodesMin: 3,
    seeds,
    pool: defaultScenarioPool,
    run: (cluster: SimulatedCluster) => play(cluster, () => harm(cluster.host(1), cluster)),
  }
  const faults = { latencyMs: [1, 5], lossRate: 0, duplicateRate: 0 } as const
  return [...simulate({ scenario, nodes: 3, seed: 1, faults }).violations]
}

function start(cluster: SimulatedCluster): void {
  cluster.start(cluster.hosts, 0)
  cluster.settle('start', settleMs)
  cluster.monitor.runUnmeasured(settleMs)
}

function giveUpAtResync(host: SimulatedHost, cluster: SimulatedCluster): void {
  const command = {
    type: 'give-up',
    prefix: parsePrefixOrThrow(cluster.subnetOf(host) ?? ''),
  } as const
  onStep(host, (event, step) => step(event.type === 'command' ? { ...event, command } : event))
}

function routeRemoval(host: SimulatedHost): Effect {
  const [key = assert.fail('no route')] = ownedRoutesOf(host)
  return { type: 'apply-routes', changes: [{ type: 'remove', key }] }
}

function ignore(host: SimulatedHost, ...types: readonly AgentEvent['type'][]): void {
  onStep(host, (event, step) => (types.includes(event.type) ? [] : step(event)))
}

function addEffect(host: SimulatedHost, after: AgentEvent['type'], effect: Effect): void {
  onStep(host, (event, step) => [...step(event), ...(event.type === after ? [effect] : [])])
}

function onEffect(host: SimulatedHost, change: (effect: Effect) => Effect[]): void {
  onStep(host, (event, step) => step(event).flatMap(change))
}

function onStep(
  host: SimulatedHost,
  around: (event: AgentEvent, step: (event: AgentEvent) => Effect[]) => Effect[],
): void {
  onAgent(host, (agent) => {
    const step = agent.step.bind(agent)
    agent.step = (event, now) => around(event, (changed) => step(changed, now))
  })
}

function onView(host: SimulatedHost, change: (view: AgentView) => Partial<AgentView>): void {
  onAgent(host, (agent) => {
    const view = agent.view.bind(agent)
    agent.view = () => ({ ...view(), ...change(view()) })
  })
}

/** Tampers with the running agent, and with each later one before its first step. */
function onAgent(host: SimulatedHost, tamper: (agent: Agent) => void): void {
  const start = host.start.bind(host)
  host.start = () => {
    start()
    if (host.agent) tamper(host.agent)
  }
  if (host.agent) tamper(host.agent)
}
