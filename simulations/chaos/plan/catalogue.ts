/** The catalogue of chaos faults: how long each lasts, which hosts it affects, and which traffic it may interrupt. */

import type { Millis } from '../../../src/core/step/rng.ts'
import type { ProblemCode } from '../../../src/core/vocabulary/note.ts'

export interface FaultDefinition {
  readonly category: FaultCategory
  /** A description, shown by `--list` and in plans. */
  readonly description: string
  /** Minimum and maximum duration. Both are 0 if the fault is over at once. */
  readonly durationRangeMs: readonly [Millis, Millis]
  readonly targetScope: FaultTargetScope
  readonly allowedLoss: ScopeOfAllowedPacketLoss
  /**
   * True if the fault needs its target hosts to itself, because it removes their agents or namespaces. Later faults in
   * the same round must pick other hosts.
   */
  readonly isExclusive: boolean
  /** True if the fault destroys the test containers' network, so that they must be reattached. */
  readonly breaksContainerNetwork: boolean
  /** True if the affected hosts are switched off, so that probes to their containers must get an ICMP error. */
  readonly isPowerOff: boolean
  /** The effect on the hosts' agents. */
  readonly agentImpact: FaultImpactOnAgents
  /** How long recovery may take after the fault was fixed. */
  readonly recoveryLimitMs: Millis
  /** Extra recovery time per affected host. Agents that restart together compete for the CPU of one machine. */
  readonly recoveryPerHostMs: Millis
  /**
   * Problems that agents deliberately keep reporting for a while after the repair. Only these get extra time to clear.
   * All other checks must pass within the normal recovery limit.
   */
  readonly lingeringProblems?: ToleratedProblems
}

export interface ToleratedProblems {
  readonly codes: readonly ProblemCode[]
  readonly gracePeriodMs: Millis
}

/** The part of a host that is affected. */
export type FaultCategory =
  | 'agent'
  | 'host'
  | 'line'
  | 'kernel'
  | 'disk'
  | 'clock'
  | 'names'
  | 'stranger'
  | 'operator'

/**
 * What a fault does to agents. `ended`: they exit but keep their state. `lost`: they are replaced by new nodes with
 * other subnets.
 */
export type FaultImpactOnAgents = 'none' | 'ended' | 'lost'

/**
 * Which hosts a fault targets. `minority` is fewer than half of the hosts, `pair` is an ordered pair, and `ring` is all
 * hosts arranged in a ring.
 */
export type FaultTargetScope = 'one' | 'pair' | 'minority' | 'half' | 'all' | 'ring'

/**
 * Which test packets (echoes) may be lost during a fault and the recovery from it:
 * - `own`: those from or to the affected hosts.
 * - `across`: those between affected and unaffected hosts.
 * - `between`: those between the two affected hosts.
 * - `ring`: the fault arranges the hosts in a ring, and packets between distant hosts may be lost.
 * - `full`: like `own`, but only full-size packets.
 * - `edges`: like `across`, but only as the fault starts and ends.
 */
export type ScopeOfAllowedPacketLoss =
  | 'nothing'
  | 'own'
  | 'across'
  | 'between'
  | 'ring'
  | 'full'
  | 'edges'

/** After each round of faults, the cluster gets at least this long to recover. */
export const shortestRecoveryDeadlineMs = 10_000
/**
 * The recovery limit after a host is replaced. The cluster must notice that a new node has the old node's address, and
 * then evict the old node.
 */
const evictionRecoveryLimitMs = 20_000

const faultDefaults = {
  targetScope: 'one',
  allowedLoss: 'nothing',
  isExclusive: false,
  breaksContainerNetwork: false,
  isPowerOff: false,
  agentImpact: 'none',
  recoveryLimitMs: shortestRecoveryDeadlineMs,
  recoveryPerHostMs: 0,
} as const
const agentFault = {
  ...faultDefaults,
  category: 'agent',
  isExclusive: true,
  agentImpact: 'ended',
} as const
const hostFault = {
  ...faultDefaults,
  category: 'host',
  allowedLoss: 'own',
  isExclusive: true,
  breaksContainerNetwork: true,
  agentImpact: 'lost',
} as const
const networkFault = { ...faultDefaults, category: 'line', allowedLoss: 'across' } as const
const diskFault = { ...agentFault, category: 'disk' } as const
const clockFault = { ...agentFault, category: 'clock' } as const
const dnsFault = { ...agentFault, category: 'names' } as const
const operatorFault = { ...faultDefaults, category: 'operator' } as const
const kernelFault = { ...faultDefaults, category: 'kernel', allowedLoss: 'own' } as const

export const faultCatalogue = {
  'kill-agent': {
    ...agentFault,
    description: 'kill -9 of an agent; Docker starts it again',
    durationRangeMs: [0, 0],
  },
  'kill-reader': {
    ...agentFault,
    agentImpact: 'none',
    description: "kill -9 of the process that reads an agent's kernel",
    durationRangeMs: [0, 0],
  },
  'kill-at-sync': {
    ...diskFault,
    description: 'an agent dies at one of its next writes to disk',
    durationRangeMs: [8_000, 12_000],
  },
  'stop-agent': {
    ...agentFault,
    description: 'docker stop of an agent, then start',
    durationRangeMs: [1_000, 20_000],
  },
  'freeze-agent': {
    ...agentFault,
    agentImpact: 'none',
    description: 'SIGSTOP of an agent',
    durationRangeMs: [1_000, 30_000],
  },
  'starve-agent': {
    ...agentFault,
    agentImpact: 'none',
    description: 'an agent gets a twentieth of a CPU',
    durationRangeMs: [5_000, 20_000],
    recoveryLimitMs: 20_000,
  },
  'little-memory': {
    ...agentFault,
    description: 'an agent may use hardly more memory than it does',
    durationRangeMs: [5_000, 15_000],
    recoveryLimitMs: 20_000,
  },
  'few-files': {
    ...agentFault,
    description: 'an agent may open no further files or sockets',
    durationRangeMs: [5_000, 15_000],
  },
  'kill-all-agents': {
    ...agentFault,
    targetScope: 'all',
    description: 'kill -9 of all agents at once',
    durationRangeMs: [0, 0],
    // Allow extra recovery time for each host, because twelve agents took up to 25.9 s to start on two busy cores.
    recoveryPerHostMs: 1_500,
  },
  'restart-in-turn': {
    ...agentFault,
    targetScope: 'all',
    description: 'agents are restarted, each once the one before it is there',
    durationRangeMs: [0, 0],
  },
  'recreate-agent': {
    ...agentFault,
    description: 'the container of an agent is made anew, with its volume',
    durationRangeMs: [0, 0],
  },
  'other-version': {
    ...agentFault,
    targetScope: 'all',
    description:
      'agents are replaced one after the other by an earlier version, and by this one again',
    durationRangeMs: [0, 0],
    recoveryLimitMs: 20_000,
  },
  'crash-dockerd': {
    ...agentFault,
    agentImpact: 'none',
    targetScope: 'all',
    description:
      'kill -9 of dockerd; its containers live on until it is started again (live-restore)',
    durationRangeMs: [1_000, 10_000],
  },
  'set-up-anew': {
    ...hostFault,
    description: 'a host is made anew without its state: another node, with another subnet',
    durationRangeMs: [0, 0],
    recoveryLimitMs: evictionRecoveryLimitMs,
  },
  'power-off': {
    ...hostFault,
    agentImpact: 'ended',
    isPowerOff: true,
    description: 'a host loses its power, and with it its namespace, and has it again',
    durationRangeMs: [4_000, 20_000],
  },
  'replace-host': {
    ...hostFault,
    isPowerOff: true,
    description: 'a host dies for good, and another one is put in its place',
    durationRangeMs: [4_000, 12_000],
    recoveryLimitMs: evictionRecoveryLimitMs,
  },
  'leave-and-join': {
    ...hostFault,
    description: 'a host leaves for good, and later a new one joins',
    durationRangeMs: [3_000, 12_000],
  },
  'cut-off': {
    ...networkFault,
    description: 'a host is cut off, its carrier up',
    durationRangeMs: [1_000, 20_000],
  },
  'cut-minority': {
    ...networkFault,
    targetScope: 'minority',
    description: 'some hosts are cut off from the others, and not from each other',
    durationRangeMs: [1_000, 20_000],
  },
  'cut-halves': {
    ...networkFault,
    targetScope: 'half',
    description: 'the switch falls into two halves',
    durationRangeMs: [1_000, 20_000],
  },
  'cut-pair': {
    ...networkFault,
    targetScope: 'pair',
    allowedLoss: 'between',
    description: 'two hosts do not hear each other, and all others hear both',
    durationRangeMs: [1_000, 20_000],
  },
  'one-way': {
    ...networkFault,
    description: 'nobody hears a host, which hears all',
    durationRangeMs: [1_000, 20_000],
  },
  'cut-ring': {
    ...networkFault,
    targetScope: 'ring',
    allowedLoss: 'ring',
    description: 'each host hears a majority, and each another one',
    durationRangeMs: [4_000, 20_000],
  },
  swizzle: {
    ...networkFault,
    targetScope: 'minority',
    allowedLoss: 'own',
    description: 'hosts are cut off one after the other, and come back in another order',
    durationRangeMs: [4_000, 20_000],
  },
  flap: {
    ...networkFault,
    description: 'a host is cut off every other second',
    durationRangeMs: [5_000, 20_000],
  },
  loss: {
    ...networkFault,
    description: 'a tenth to a third of what a host sends is lost',
    durationRangeMs: [5_000, 20_000],
  },
  delay: {
    ...networkFault,
    allowedLoss: 'edges',
    description:
      'what a host sends and hears takes 20 to 120 ms longer, and comes in another order',
    durationRangeMs: [5_000, 20_000],
  },
  'slow-line': {
    ...networkFault,
    description: 'a host hears no more than 100 kbit/s',
    durationRangeMs: [5_000, 20_000],
  },
  'carrier-lost': {
    ...networkFault,
    description: "a host's link loses its carrier",
    durationRangeMs: [1_000, 20_000],
  },
  'small-frames': {
    ...networkFault,
    allowedLoss: 'full',
    description: "the MTU of a host's link is 1280",
    durationRangeMs: [5_000, 20_000],
  },
  'other-address': {
    ...networkFault,
    allowedLoss: 'own',
    description: 'a host gets another address, and its first one again',
    durationRangeMs: [5_000, 20_000],
    recoveryLimitMs: 20_000,
  },
  'other-lan': {
    ...networkFault,
    allowedLoss: 'own',
    description: 'a host is behind a router, and then on the LAN again',
    durationRangeMs: [10_000, 20_000],
    recoveryLimitMs: 20_000,
  },
  'wrong-neighbour': {
    ...networkFault,
    targetScope: 'pair',
    allowedLoss: 'between',
    description: 'a host takes the Ethernet address of another one for one that nobody has',
    durationRangeMs: [1_000, 20_000],
  },
  'taken-address': {
    ...networkFault,
    allowedLoss: 'own',
    description: 'somebody else takes the address of a host',
    durationRangeMs: [3_000, 10_000],
    recoveryLimitMs: 20_000,
  },
  'delete-routes': {
    ...kernelFault,
    description: 'all owned routes of a host are deleted',
    durationRangeMs: [0, 0],
  },
  'flush-routes': {
    ...kernelFault,
    description: 'all owned routes below the pool of a host are flushed',
    durationRangeMs: [0, 0],
  },
  'replace-routes': {
    ...kernelFault,
    description: 'the owned routes of a host are replaced by unreachable ones of somebody else',
    durationRangeMs: [0, 0],
  },
  'drop-bridge-address': {
    ...kernelFault,
    description: "a bridge's address is deleted",
    durationRangeMs: [0, 0],
  },
  'delete-bridge': {
    ...kernelFault,
    breaksContainerNetwork: true,
    description: 'the bridge of a host is deleted',
    durationRangeMs: [0, 0],
  },
  'stop-forwarding': {
    ...kernelFault,
    description: 'forwarding is switched off, and on again',
    durationRangeMs: [1_000, 5_000],
  },
  'many-routes': {
    ...kernelFault,
    allowedLoss: 'nothing',
    description: 'fifty thousand routes of somebody else come and go',
    durationRangeMs: [1_000, 5_000],
    recoveryLimitMs: 20_000,
  },
  'closer-alien': {
    ...kernelFault,
    description: "somebody's route to a part of another host's subnet leads nowhere",
    durationRangeMs: [1_000, 10_000],
  },
  'foreign-rule': {
    ...kernelFault,
    description: 'a policy rule leads all traffic of the pool to a table of somebody else',
    durationRangeMs: [1_000, 10_000],
  },
  'strict-source': {
    ...kernelFault,
    allowedLoss: 'nothing',
    description: 'a host takes only what comes by the way that leads back (rp_filter)',
    durationRangeMs: [1_000, 10_000],
  },
  'flush-firewall': {
    ...kernelFault,
    allowedLoss: 'nothing',
    description: 'nft flush ruleset on a host',
    durationRangeMs: [1_000, 5_000],
  },
  'slow-disk': {
    ...diskFault,
    agentImpact: 'none',
    description: 'each write of an agent to its disk takes 0.3 s longer',
    durationRangeMs: [5_000, 20_000],
  },
  'failing-disk': {
    ...diskFault,
    description:
      'no write of an agent to its disk works: it ends where its own record must be written',
    durationRangeMs: [5_000, 20_000],
  },
  'full-disk': {
    ...diskFault,
    description: 'the disk of an agent is full: it ends where its own record must be written',
    durationRangeMs: [5_000, 20_000],
  },
  'read-only-disk': {
    ...diskFault,
    description: 'an agent starts on a disk that is read-only',
    durationRangeMs: [5_000, 15_000],
  },
  'damaged-state': {
    ...diskFault,
    description:
      "a stored file is cut off, has a wrong bit, or is another host's; an operator puts it back",
    durationRangeMs: [3_000, 10_000],
  },
  'rolled-back': {
    ...diskFault,
    agentImpact: 'lost',
    description: 'an agent starts with what it had stored a while ago',
    durationRangeMs: [0, 0],
    recoveryLimitMs: 20_000,
  },
  'clock-ahead': {
    ...clockFault,
    description:
      'an agent starts while the clock of its host is an hour ahead, and again once it is right',
    durationRangeMs: [3_000, 15_000],
  },
  'clock-behind': {
    ...clockFault,
    description:
      'an agent starts while the clock of its host is an hour behind, and again once it is right',
    durationRangeMs: [3_000, 15_000],
  },
  'no-names': {
    ...dnsFault,
    description: 'no name is resolved, and an agent restarts',
    durationRangeMs: [5_000, 15_000],
  },
  'old-name': {
    ...dnsFault,
    description: 'the name of the seeds leads to where nobody is, and an agent restarts',
    durationRangeMs: [5_000, 15_000],
  },
  'copied-identity': {
    ...faultDefaults,
    category: 'stranger',
    isExclusive: true,
    description: 'another agent starts with a copy of what a host has stored',
    durationRangeMs: [10_000, 20_000],
    recoveryLimitMs: 20_000,
    // Agents keep reporting the duplicate identity until the cloned agent has been silent for 30 s. Allow another 5 s
    // for all agents to learn that it is gone.
    lingeringProblems: { codes: ['duplicate-identity', 'node-twice'], gracePeriodMs: 35_000 },
  },
  'hostile-member': {
    ...faultDefaults,
    category: 'stranger',
    targetScope: 'minority',
    description: 'a member that speaks the protocol attacks hosts with bytes, streams and sockets',
    durationRangeMs: [5_000, 15_000],
    recoveryLimitMs: 20_000,
  },
  'announce-storm': {
    ...operatorFault,
    description: 'a host announces and withdraws prefixes as fast as it can',
    durationRangeMs: [2_000, 10_000],
  },
  'change-settings': {
    ...agentFault,
    category: 'operator',
    description: 'an agent restarts with another metric of its routes, and then with its own',
    durationRangeMs: [3_000, 15_000],
  },
  'evict-living': {
    ...operatorFault,
    description: 'an operator evicts a host that lives, which is refused',
    durationRangeMs: [0, 0],
  },
  purge: {
    ...operatorFault,
    allowedLoss: 'own',
    isExclusive: true,
    description: 'an operator purges all routes of a host, and resyncs it',
    durationRangeMs: [1_000, 10_000],
  },
  'down-wireguard': {
    ...kernelFault,
    description: 'the WireGuard device of a host is set down',
    durationRangeMs: [0, 0],
  },
  'block-wireguard': {
    ...networkFault,
    description: "nothing reaches a host's WireGuard port",
    durationRangeMs: [3_000, 20_000],
  },
  'new-key': {
    ...agentFault,
    category: 'operator',
    allowedLoss: 'own',
    description: 'an operator replaces the WireGuard key of a host',
    durationRangeMs: [0, 0],
  },
} as const satisfies Record<string, FaultDefinition>

export type FaultName = keyof typeof faultCatalogue

export const faultDefinitionOf = (name: FaultName): FaultDefinition => faultCatalogue[name]
