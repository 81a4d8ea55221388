/** Runs a real API server in front of a fake agent, for tests of the command line and the API. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { serveApi } from '../../src/api/server.ts'
import type { FeatureGrpcService } from '../../src/api/service.ts'
import { type Address, parseAddress } from '../../src/core/ip/address.ts'
import { containsAddress, type Prefix, parsePrefix } from '../../src/core/ip/prefix.ts'
import type { PathView } from '../../src/core/paths/path-view.ts'
import type { NodeId, NodeRecord } from '../../src/core/records/record.ts'
import type { CommandResult } from '../../src/core/vocabulary/effect.ts'
import type { AgentCommand } from '../../src/core/vocabulary/event.ts'
import type { LogNote, Problem } from '../../src/core/vocabulary/note.ts'
import type { AgentView, RouteView } from '../../src/core/vocabulary/view.ts'
import { features } from '../../src/features/features.ts'
import type { ContainerNamesView, ServicesView } from '../../src/features/offers.ts'
import type { AgentControl } from '../../src/ports/agent-control.ts'
import type { Clock } from '../../src/ports/clock.ts'
import type { HostInspector } from '../../src/ports/host-inspector.ts'
import type { ClosableListener } from '../../src/ports/listener.ts'
import type { ApisOfferedByFeatures } from '../../src/ports/offers.ts'
import type { PeerRpc } from '../../src/ports/peer-rpc.ts'
import type { TimestampedLogNote } from '../../src/ports/telemetry.ts'
import type { SettingInfo, StrangersInfo } from '../../src/wire/proto/starling.ts'
import { messageCatalogue } from '../all-features.ts'

export const nodeA = '12D3KooWA1111111111111111111111111111111111111111111' as NodeId
export const nodeB = '12D3KooWB2222222222222222222222222222222222222222222' as NodeId
export const nodeC = '12D3KooWC3333333333333333333333333333333333333333333' as NodeId

export function parsePrefixOrThrow(text: string): Prefix {
  const parsed = parsePrefix(text)
  if (!parsed) throw new Error(`no prefix: ${text}`)
  return parsed
}

export function parseAddressOrThrow(text: string): Address {
  const parsed = parseAddress(text)
  if (!parsed) throw new Error(`no address: ${text}`)
  return parsed
}

export const realClock: Clock = {
  now: () => performance.now(),
  schedule: (at, callback) => {
    const timer = setTimeout(callback, Math.max(0, at - performance.now()))
    return () => clearTimeout(timer)
  },
}

/** A handle that records the fake agent's commands and lets a test change its responses. */
export interface FakeAgent {
  strangers?: StrangersInfo
  readonly socket: string
  readonly commands: AgentCommand[]
  view: AgentView
  resultFor: (command: AgentCommand) => CommandResult
  checkKeyFile: () => Promise<void>
  emitNote(note: LogNote): void
  /** The past events that the API returns to clients. */
  recentNotes: TimestampedLogNote[]
  /** How many clients are watching. */
  readonly watcherCount: () => number
  readonly server: ClosableListener
  stop(): Promise<void>
}

const isolatedDirection = {
  isolated: true,
  reason: 'it belongs to the project shop',
  droppedPackets: 3,
  allowed: [{ peers: 'ops', ports: '5432/tcp', by: 'its label starling.allow' }],
}
const policy = {
  containers: async () => [
    {
      name: 'db',
      addresses: ['172.16.0.9'],
      port: 'veth1',
      ingress: isolatedDirection,
      egress: isolatedDirection,
    },
  ],
  find: () => [],
}

/** Starts the API server on a socket in `directory`. Stopping the agent removes the directory. */
export async function startFakeAgent(
  view: AgentView = healthyView(),
  directory: string = mkdtempSync(join(tmpdir(), 'starling-api-')),
  servicesOf: (agentControl: AgentControl) => FeatureGrpcService[] = () => [],
  settings: readonly SettingInfo[] = fakeSettings,
): Promise<FakeAgent> {
  const socket = join(directory, 'starling.sock')
  const listeners = new Set<(note: LogNote) => void>()
  const commands: AgentCommand[] = []
  const operator: AgentControl = {
    view: () => agent.view,
    command: async (command) => {
      commands.push(command)
      return agent.resultFor(command)
    },
    watch: (listener) => {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
  }
  const server = await serveApi({
    features: await Promise.all(features.flatMap((feature) => feature.api?.() ?? [])),
    offers: { policy } as ApisOfferedByFeatures,
    describe: messageCatalogue.describe,
    socket,
    services: servicesOf(operator),
    peerRpc: failingPeerRpc,
    readKeyring: () => 'this agent has no key file',
    checkKeyFile: () => agent.checkKeyFile(),
    readStrangers: async () => agent.strangers,
    inspector: fakeHostInspector,
    listMissingPrivileges: stubFindMissingPrivileges,
    settings,
    recentNotes: (count) => (count === 0 ? [] : agent.recentNotes.slice(-count)),
    agentControl: operator,
    clock: realClock,
  })
  const agent: FakeAgent = {
    socket,
    commands,
    view,
    resultFor: (command) => ({ ok: true, message: `did ${command.type}` }),
    checkKeyFile: async () => {},
    emitNote: (note) => {
      for (const listener of listeners) listener(note)
    },
    recentNotes: [],
    watcherCount: () => listeners.size,
    server,
    stop: async () => {
      await server.close()
      rmSync(directory, { recursive: true, force: true })
    },
  }
  return agent
}

export function fakeRecord(origin: NodeId, name: string, index: number): NodeRecord {
  const pool = { prefix: parsePrefixOrThrow('172.16.0.0/12'), subnetLength: 22 }
  return {
    kind: 'record',
    origin,
    cluster: 'starling',
    version: { incarnation: 3, seqno: 7 },
    name,
    bootedAtMs: Date.UTC(2026, 0, 2, 3, 4, 5),
    nextHops: [parseAddressOrThrow(`10.0.1.${70 + index}`)],
    addresses: [`/ip4/10.0.1.${70 + index}/tcp/7871`],
    pools: [pool],
    claims: [
      {
        prefix: parsePrefixOrThrow(`172.16.${4 * index}.0/22`),
        fence: 0,
        state: 'confirmed',
        used: index === 0,
        confirmedAtMs: Date.UTC(2026, 0, 2, 3, 4, 6),
      },
    ],
    extras: index === 2 ? [parsePrefixOrThrow('10.9.0.0/16')] : [],
    exclusions: index === 1 ? [parsePrefixOrThrow('172.16.64.0/22')] : [],
    witnessed: [],
    observed: [],
    kept: [],
    awarded: [],
    draining: false,
    software: '0.1.0',
    lists: [],
  }
}

export const fakePathTo = (endpoint: Address): PathView => ({
  family: 4,
  kind: 'direct',
  endpoint,
  wrapped: undefined,
  state: 'works',
  untested: undefined,
  mtu: 1_500,
  rttMs: 0.4,
  answeredAtMs,
})

const answeredAtMs = Date.now() - 2_000

export function fakeInstalledRoute(index: number, origin: NodeId, name: string): RouteView {
  const key = { prefix: parsePrefixOrThrow(`172.16.${4 * index}.0/22`), metric: 0 }
  const target = {
    type: 'via',
    nextHop: parseAddressOrThrow(`10.0.1.${70 + index}`),
    ifindex: 1,
  } as const
  return {
    prefix: key.prefix,
    origin,
    name,
    kind: 'claim',
    wanted: target,
    kernel: { ...key, target, owned: true },
    state: 'installed',
    path: fakePathTo(target.nextHop),
    refusal: undefined,
    refusedFor: '',
    shadow: undefined,
    error: '',
  }
}

/** Returns a sample report of a missing privilege, as an agent in a container might give. */
export const stubFindMissingPrivileges = async () => [
  { code: 'see-processes', message: 'containers of ctr are not noticed', mend: 'use --pid host' },
]

export const fakeSettings = [
  { key: 'pool', values: ['172.16.0.0/12'], from: 'default', where: '' },
  { key: 'bridge', values: ['starling0'], from: 'default', where: '' },
  { key: 'port', values: ['7871'], from: 'default', where: '' },
  { key: 'stateDir', values: [tmpdir()], from: 'default', where: '' },
  { key: 'webName', values: ['starling.corp.example'], from: 'flag', where: '--web-name' },
  { key: 'clusterKey', values: ['********'], from: 'flag', where: '--cluster-key' },
]

/** A stub for calls to other agents, which always fail. */
export const failingPeerRpc: PeerRpc = {
  call: () => Promise.reject(new Error('no answer')),
  setCallHandler: () => undefined,
}

/**
 * Fake network lookups that match `healthyView`. The host's subnet is on its bridge, everything else is routed over the
 * uplink, and all neighbours respond.
 */
export const fakeHostInspector: HostInspector = {
  lookUpRoute: async (to) => {
    const found = { isOwned: true, isDown: false, error: '' }
    return containsAddress(parsePrefixOrThrow('172.16.0.0/22'), to)
      ? {
          ...found,
          type: 'link',
          route: '172.16.0.0/22 dev starling0',
          ifindex: 2,
          interface: 'starling0',
          nextHop: undefined,
        }
      : {
          ...found,
          type: 'gateway',
          route: `${to.text} via 10.0.1.71 dev eth0`,
          ifindex: 1,
          interface: 'eth0',
          nextHop: parseAddressOrThrow('10.0.1.71'),
        }
  },
  lookUpIncomingRoute: async () => ({ ok: true }),
  neighbourState: async () => 'answers',
  isReachable: async () => true,
  forwardingState: async () => 'on',
  firewallVerdict: async () => ({ verdict: 'pass', by: 'policy accept of FORWARD' }),
}

export const fakeContainerNamesView: ContainerNamesView = {
  revision: 1,
  ownerOf: () => undefined,
  all: () => [{ names: ['db'], addresses: [parseAddressOrThrow('172.16.4.7')], node: nodeB }],
}

export const fakeServicesView: ServicesView = {
  revision: 1,
  size: 1,
  addressesOf: () => [],
  dnsEntries: () => [],
  all: () => [
    {
      name: 'db.shop',
      addresses: ['172.31.200.7'],
      containers: [
        {
          name: 'db',
          addresses: ['172.16.4.7'],
          node: nodeB,
          nodeName: 'b',
          ready: true,
          reason: '',
        },
      ],
      lan: [{ address: '192.168.1.200', holders: ['b'] }],
    },
  ],
}

export function healthyView(): AgentView {
  const records = [
    fakeRecord(nodeA, 'a', 0),
    fakeRecord(nodeB, 'b', 1),
    fakeRecord(nodeC, 'c', 2),
  ] as const
  return {
    self: nodeA,
    name: 'a',
    cluster: 'starling',
    bridge: 'starling0',
    looksForNobody: false,
    uplink: 'eth0',
    discovery: { link: 'eth0', heard: 2 },
    admission: 'key',
    filteringRules: [],
    lockedOut: [{ node: 'stolen-node', name: 'h9' }],
    keyIds: ['5d0e7a41c9b3f286'],
    staged: [],
    phase: 'in-sync',
    incarnation: 3,
    own: records[0],
    claims: records.flatMap(({ claims, origin, name }) =>
      claims.map((claim) => ({
        claim,
        origin,
        name,
        standing: 'winner' as const,
        lost: undefined,
        own: origin === nodeA,
      })),
    ),
    routes: [fakeInstalledRoute(1, nodeB, 'b'), fakeInstalledRoute(2, nodeC, 'c')],
    nodes: records.map((each) => ({
      record: each,
      self: each.origin === nodeA,
      connected: each.origin !== nodeA,
      address: each.origin === nodeA ? '' : (each.addresses[0] ?? ''),
      digestEqual: each.origin === nodeA ? undefined : true,
      liveness: each.origin === nodeC ? ('host-down' as const) : ('alive' as const),
      sinceMs: each.origin === nodeC ? Date.now() - 12_000 : 0,
      paths: each.origin === nodeB ? each.nextHops.map(fakePathTo) : [],
      missedBy: each.origin === nodeC ? ['b', 'd'] : [],
    })),
    problems: [],
    root: '5f2b8c0a9d3e4f71',
    tombstones: 1,
    fences: 0,
    convergence: {
      claimed: true,
      digestsEqual: true,
      kernelEqual: true,
      pathsTested: true,
      converged: true,
    },
    kept: [
      {
        lease: {
          attachment: { door: 'cni', network: 'pods', id: '77ab01', ifname: 'eth0' },
          address: parseAddressOrThrow('172.16.8.9'),
          subnet: parsePrefixOrThrow('172.16.8.0/22'),
          name: 'default/db',
          sinceMs: Date.UTC(2026, 0, 2, 3, 4, 5),
          witness: { bootId: '', path: '', inode: '' },
          seenBy: '',
          mac: '',
        },
        lostTo: '',
      },
    ],
    ipam: {
      subnets: [
        {
          prefix: parsePrefixOrThrow('172.16.0.0/22'),
          gateway: parseAddressOrThrow('172.16.0.1'),
          size: 1_021n,
          used: 12,
          resting: 3,
          withheld: 0,
          free: 1_006n,
        },
      ],
      leases: () => [
        {
          attachment: { door: 'cni', network: 'pods', id: '4f2a61', ifname: 'eth0' },
          address: parseAddressOrThrow('172.16.0.9'),
          subnet: parsePrefixOrThrow('172.16.0.0/22'),
          name: 'default/web',
          sinceMs: Date.UTC(2026, 0, 2, 3, 4, 5),
          witness: { bootId: '', path: '', inode: '' },
          seenBy: '',
          mac: '',
        },
      ],
      resting: () => [],
      reusedEarly: 0,
      of: () => [],
      at: () => undefined,
      lastAt: () => undefined,
    },
  }
}

/** Returns a view with one example of everything that can be wrong with routes, claims and peers. */
export function viewWithProblems(): AgentView {
  const healthy = healthyView()
  const extra = { prefix: parsePrefixOrThrow('10.9.0.0/16'), metric: 0 }
  const via = { type: 'via', nextHop: parseAddressOrThrow('10.0.1.72'), ifindex: 1 } as const
  const base = {
    origin: nodeC,
    name: 'c',
    refusal: undefined,
    refusedFor: '',
    shadow: undefined,
    error: '',
  }
  const other = { ...extra, target: { type: 'other', ifindex: 1, text: '' } as const, owned: false }
  const claimed = (text: string, wanted: RouteView['wanted']) =>
    ({
      ...base,
      prefix: parsePrefixOrThrow(text),
      kind: 'claim',
      wanted,
      kernel: undefined,
    }) as const
  return {
    ...healthy,
    own: { ...healthy.own, extras: [parsePrefixOrThrow('10.8.0.0/16')] },
    routes: [
      fakeInstalledRoute(1, nodeB, 'b'),
      {
        ...base,
        prefix: extra.prefix,
        kind: 'extra',
        wanted: via,
        kernel: { ...other, metric: 100 },
        state: 'alien',
      },
      { ...claimed('172.16.8.0/22', via), state: 'missing' },
      {
        ...claimed('172.16.12.0/22', via),
        state: 'not-on-link',
        offLink: { nextHop: '10.0.1.72' },
      },
      { ...claimed('10.64.0.0/22', undefined), state: 'refused', refusal: 'other-pool' },
      { ...claimed('172.16.16.0/22', via), state: 'failed', error: 'ENOMEM' },
      {
        ...base,
        prefix: parsePrefixOrThrow('172.16.20.0/22'),
        origin: undefined,
        name: '',
        kind: 'leftover',
        wanted: undefined,
        kernel: {
          prefix: parsePrefixOrThrow('172.16.20.0/22'),
          metric: 0,
          target: { type: 'unreachable' },
          owned: true,
        },
        state: 'leftover',
      },
    ],
    nodes: healthy.nodes.map((node) =>
      node.record.origin === nodeC
        ? { ...node, connected: false, address: '', digestEqual: undefined }
        : node.self
          ? node
          : { ...node, digestEqual: false },
    ),
    problems: [
      { code: 'route-alien', prefix: '10.9.0.0/16', origin: nodeC },
      { code: 'leases-unreadable', reason: 'leases is damaged' },
      { code: 'clock-skew', node: nodeB, name: 'b', aheadMs: 90_000 },
      ...[12, 16, 24, 28].map(
        (third): Problem => ({
          code: 'route-off-link',
          lack: 'off',
          port: 0,
          prefix: `172.16.${third}.0/22`,
          nextHop: '10.0.1.72',
          origin: nodeC,
        }),
      ),
    ],
    convergence: {
      claimed: true,
      digestsEqual: false,
      kernelEqual: false,
      pathsTested: true,
      converged: false,
    },
  }
}
