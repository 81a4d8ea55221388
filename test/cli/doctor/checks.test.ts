/** Tests what the doctor concludes from facts. test/e2e/doctor.test.ts tests how it reads them on real hosts. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { knownFact } from '../../../src/adapters/doctor/fact.ts'
import type { ForwardingChain } from '../../../src/adapters/doctor/forwarding.ts'
import { parseIpRoutes } from '../../../src/adapters/doctor/routes.ts'
import type { AgentFacts, DoctorFacts, ReportLine } from '../../../src/cli/doctor/check.ts'
import {
  collectDoctorChecks,
  runChecks as diagnoseBy,
  worstVerdict,
} from '../../../src/cli/doctor/checks.ts'
import { loadFeatureChecks } from '../../../src/cli/feature.ts'
import { features } from '../../../src/features/features.ts'
import { parsePrefixOrThrow } from '../fake-agent.ts'
import {
  type DoctorCase,
  factsWithIptablesRules,
  registerTestsForDoctorChecks,
  unreadableFact,
} from './cases.ts'
import {
  doctorFactsOfHealthyHost,
  makeHealthyAgentFacts,
  makeHostRoute,
  sampleDoctorSettings,
} from './facts.ts'

const sysctls = (...changed: readonly (readonly [string, string | undefined])[]) => ({
  sysctls: new Map([...doctorFactsOfHealthyHost().sysctls, ...changed]),
})
const agentWith = (status: Partial<AgentFacts['status']>, rest: Partial<AgentFacts> = {}) => {
  const agent = makeHealthyAgentFacts()
  return { agent: { ...agent, ...rest, status: { ...agent.status, ...status } } }
}
const offLink: AgentFacts['routes'][number] = {
  prefix: '172.16.4.0/22',
  name: 'b',
  node: '',
  kind: 'claim',
  state: 'not-on-link',
  reason: '',
  mend: '',
  wanted: null,
  kernel: null,
  wrapped: '',
  path: null,
}
const strictWithRouteOnEth1 = (prefix: string, nextHop: string) => ({
  ...sysctls(['ipv4/conf/eth0/rp_filter', '1']),
  ...agentWith(
    {},
    { routes: [{ ...offLink, prefix, wanted: { type: 'via', nextHop, interface: 'eth1' } }] },
  ),
})
const routes = (...further: ReturnType<typeof makeHostRoute>[]) => ({
  routes: { isWhole: true, routes: [...doctorFactsOfHealthyHost().routes.routes, ...further] },
})
/** Describes one nftables chain by its verdict on packets from containers and to them. */
const forwarding = (
  table: string,
  [from, to]: readonly ['pass' | 'drop' | 'unknown', 'pass' | 'drop' | 'unknown'],
  change: Partial<ForwardingChain> = {},
) => {
  const verdicts = [
    { direction: 'from', verdict: from, by: 'it depends' },
    { direction: 'to', verdict: to, by: 'it depends' },
  ] as const
  const chain = {
    family: 'inet',
    table,
    name: 'f',
    hook: 'forward',
    policy: 'accept',
  } as const
  const { firewall } = factsWithIptablesRules(
    `:FORWARD ${[from, to].includes('drop') ? 'DROP' : 'ACCEPT'} [0:0]`,
  )
  return { forwarding: knownFact([{ ...chain, verdicts, ...change }]), firewall }
}
const probe = (outcome: 'answered' | 'refused' | 'unreachable' | 'silent' | 'no-source') => ({
  reachability: {
    sourceAddresses: ['172.16.0.1'],
    probed: [{ name: 'b', gateway: '172.16.4.1', outcome, ms: 1 }],
    unprobedCount: 3,
  },
})
const seed = (facts: Partial<DoctorFacts['seeds'][number]>) => ({
  seeds: [{ seed: 'h9', addresses: ['10.0.9.9'], answer: undefined, ...facts }],
})
const kernel = (
  modules: Partial<DoctorFacts['kernel']['modules']>,
  settings: Partial<DoctorFacts['setup']> = {},
) => {
  const sound = doctorFactsOfHealthyHost().kernel
  return {
    kernel: { ...sound, modules: { ...sound.modules, ...modules } },
    setup: { ...sampleDoctorSettings, ...settings },
  }
}
const noAgent = { agent: undefined, absence: 'no agent listens on /x' }
const allowingOnlyHttp = factsWithIptablesRules(
  ':FORWARD DROP [0:0]',
  '-A FORWARD -p tcp --dport 80 -j ACCEPT',
)
const dropped = { outcome: 'silent', error: '', ms: 2_000 } as const

const cases: readonly DoctorCase<DoctorFacts>[] = [
  ['capability', 'fail', /CAP_NET_ADMIN is missing/, { ...noAgent, netAdmin: knownFact(false) }],
  ['capability', 'ok', /is there/, noAgent],
  ['capability', 'unknown', /not to be seen/, { ...noAgent, netAdmin: unreadableFact }],
  ['kernel', 'fail', /module veth, so containers have no network/, kernel({ veth: 'not-built' })],
  ['kernel', 'unknown', /has bridge:/, kernel({ bridge: 'unknown' })],
  ['kernel', 'ok', /^the kernel has bridge.* veth$/, kernel({ nf_tables: 'not-built' })],
  [
    'kernel',
    'fail',
    /nft_masq, so .* outside/,
    kernel({ nft_masq: 'replaced' }, { masquerades: true }),
  ],
  [
    'kernel',
    'warn',
    /vxlan, so hosts behind/,
    kernel({ vxlan: 'not-installed' }, { isTunnelEnabled: true }),
  ],
  ['kernel', 'warn', /xt_mark/, kernel({ xt_mark: 'not-installed' }, { opensForwarding: true })],
  [
    'state-space',
    'fail',
    /^0 MiB are free/,
    { state: knownFact({ path: '/s', freeBytes: 4_096, freeFiles: 9 }) },
  ],
  [
    'state-space',
    'warn',
    /^20 MiB are free/,
    { state: knownFact({ path: '/s', freeBytes: 20 * 2 ** 20, freeFiles: undefined }) },
  ],
  [
    'state-space',
    'fail',
    /no more files/,
    { state: knownFact({ path: '/s', freeBytes: 2 ** 33, freeFiles: 0 }) },
  ],
  ['state-space', 'unknown', /not to be seen/, { state: unreadableFact }],
  ['state-write', 'ok', /after 1\.0 ms/, {}],
  ['state-write', 'warn', /after 150\.0 ms/, { write: { ms: 150 } }],
  ['state-write', 'fail', /no address is granted/, { write: { ms: 2_500 } }],
  ['state-write', 'fail', /hangs/, { write: { error: 'ETIMEDOUT' } }],
  ['state-write', 'fail', /read-only/, { write: { error: 'EROFS' } }],
  ['state-write', 'fail', /full/, { write: { error: 'ENOSPC' } }],
  ['state-write', 'fail', /\(EIO\)/, { write: { error: 'EIO' } }],
  ['state-write', 'unknown', /this user cannot/, { write: { error: 'EACCES' } }],
  ['forwarding', 'fail', /^off: net\.ipv4\.ip_forward$/, sysctls(['ipv4/ip_forward', '0'])],
  [
    'forwarding',
    'ok',
    /switched on when the agent starts/,
    { ...noAgent, ...sysctls(['ipv4/ip_forward', '0']) },
  ],
  [
    'forwarding',
    'fail',
    /^off/,
    { ...noAgent, canWriteSysctls: false, ...sysctls(['ipv4/ip_forward', '0']) },
  ],
  ['forwarding', 'unknown', /cannot read/, sysctls(['ipv4/ip_forward', undefined])],
  [
    'forwarding',
    'fail',
    /net\.ipv6\.conf\.all\.forwarding/,
    {
      setup: { ...sampleDoctorSettings, pools: [parsePrefixOrThrow('fd00::/48')] },
      ...sysctls(['ipv6/conf/all/forwarding', '0']),
    },
  ],
  [
    'interface-forwarding',
    'fail',
    /conf\.eth0\.forwarding/,
    sysctls(['ipv4/conf/eth0/forwarding', '0']),
  ],
  ['router-advertisements', 'ok', /cannot give/, {}],
  ['neighbours', 'ok', /remembers 1024 IPv4 neighbours, for \d+ nodes? and \d+ containers?$/, {}],
  [
    'seed',
    'warn',
    /looks for no other host/,
    { ...agentWith({ nodes: 1, looksForNobody: true }), seeds: [] },
  ],
  ['neighbours', 'unknown', /how many/, sysctls(['ipv4/neigh/default/gc_thresh3', undefined])],
  [
    'neighbours',
    'warn',
    /for \d+ nodes? and 768 containers$/,
    agentWith({
      subnets: makeHealthyAgentFacts().status.subnets.map((each) => ({ ...each, used: 768 })),
    }),
  ],
  [
    'router-advertisements',
    'fail',
    /accept_ra is 2\)$/,
    sysctls(['ipv6/conf/starling0/accept_ra', '2'], ['ipv6/conf/starling0/forwarding', '1']),
  ],
  [
    'router-advertisements',
    'ok',
    /cannot give/,
    sysctls(['ipv6/conf/starling0/accept_ra', '1'], ['ipv6/conf/starling0/forwarding', '1']),
  ],
  [
    'router-advertisements',
    'fail',
    /accept_ra is 1\)$/,
    sysctls(['ipv6/conf/starling0/accept_ra', '1'], ['ipv6/conf/starling0/forwarding', '0']),
  ],
  [
    'router-advertisements',
    'warn',
    /carries the LAN/,
    { ...sysctls(['ipv6/conf/starling0/accept_ra', '2']), uplink: 'starling0' },
  ],
  ['rp-filter', 'ok', /the only interface/, sysctls(['ipv4/conf/eth0/rp_filter', '1'])],
  [
    'rp-filter',
    'ok',
    /\(2\)/,
    sysctls(['ipv4/conf/all/rp_filter', '1'], ['ipv4/conf/eth0/rp_filter', '2']),
  ],
  [
    'rp-filter',
    'warn',
    /leave by eth1/,
    {
      ...sysctls(['ipv4/conf/all/rp_filter', '1']),
      ...routes(makeHostRoute('10.0.0.0/16', 'eth1')),
    },
  ],
  ['rp-filter', 'warn', /leave by eth1/, strictWithRouteOnEth1('172.16.4.0/22', '10.1.0.2')],
  ['rp-filter', 'ok', /the only interface/, strictWithRouteOnEth1('fd00:10:4::/64', 'fd00:1::2')],
  ['rp-filter', 'unknown', /not known/, { uplink: '' }],
  [
    'networkd',
    'warn',
    /removes foreign routes/,
    { networkd: knownFact({ isRunning: true, managesForeignRoutes: true, bridgeFile: '' }) },
  ],
  [
    'networkd',
    'ok',
    /leaves foreign/,
    { networkd: knownFact({ isRunning: true, managesForeignRoutes: false, bridgeFile: '' }) },
  ],
  ['networkd', 'unknown', /not to be seen/, { networkd: unreadableFact }],
  [
    'networkd-bridge',
    'warn',
    /configures starling0 by \/all\.network, and takes containers off it$/,
    {
      networkd: knownFact({
        isRunning: true,
        managesForeignRoutes: false,
        bridgeFile: '/all.network',
      }),
    },
  ],
  [
    'networkd-bridge',
    'ok',
    /leaves starling0 alone/,
    { networkd: knownFact({ isRunning: true, managesForeignRoutes: false, bridgeFile: '' }) },
  ],
  [
    'network-manager',
    'warn',
    /take over starling0/,
    { networkManager: knownFact({ isRunning: true, unmanaged: ['docker*'] }) },
  ],
  [
    'network-manager',
    'ok',
    /alone/,
    { networkManager: knownFact({ isRunning: true, unmanaged: ['starling*'] }) },
  ],
  ['network-manager', 'unknown', /not to be seen/, { networkManager: unreadableFact }],
  ['uplink', 'fail', /no interface/, agentWith({ nextHops: [], uplink: '' })],
  [
    'uplink',
    'fail',
    /no interface eth7/,
    { ...noAgent, setup: { ...sampleDoctorSettings, interface: 'eth7' } },
  ],
  [
    'uplink',
    'fail',
    /no network/,
    { ...noAgent, uplink: '', routes: { isWhole: true, routes: [] } },
  ],
  ['uplink', 'unknown', /which interface/, { ...noAgent, uplink: '' }],
  ['uplink', 'ok', /10\.0\.1\.70 on eth0/, {}],
  [
    'mtu',
    'warn',
    /starling0 takes 1500 bytes, and eth0 1400/,
    {
      links: new Map([
        ['eth0', 1_400],
        ['starling0', 1_500],
      ]),
    },
  ],
  [
    'mtu',
    'fail',
    /1200/,
    {
      links: new Map([['eth0', 1_200]]),
      setup: { ...sampleDoctorSettings, pools: [parsePrefixOrThrow('fd00::/48')] },
    },
  ],
  ['mtu', 'unknown', /not known/, { uplink: '' }],
  [
    'pool-overlap',
    'warn',
    /Docker's 172\.17\.0\.0\/16 on docker0: 6\.2 % of it/,
    routes(makeHostRoute('172.17.0.0/16', 'docker0')),
  ],
  [
    'pool-overlap',
    'warn',
    /the VPN 172\.20\.0\.0\/24 on wg0/,
    routes(makeHostRoute('172.20.0.0/24', 'wg0')),
  ],
  [
    'pool-overlap',
    'warn',
    /the network 172\.21/,
    routes(makeHostRoute('172.21.0.0/24', 'eth1'), makeHostRoute('172.21.0.0/24', 'eth1')),
  ],
  [
    'pool-overlap',
    'warn',
    /the route 172\.22/,
    routes(makeHostRoute('172.22.0.0/24', 'eth0', { isOnLink: false })),
  ],
  [
    'pool-overlap',
    'warn',
    /56\.2 % of it/,
    routes(makeHostRoute('172.16.0.0/13', 'eth1'), makeHostRoute('172.24.0.0/16', 'eth2')),
  ],
  [
    'pool-overlap',
    'fail',
    /fd00::\/49.* all of it/,
    {
      setup: {
        ...sampleDoctorSettings,
        pools: [parsePrefixOrThrow('172.16.0.0/12'), parsePrefixOrThrow('fd00::/48')],
      },
      ...routes(
        makeHostRoute('172.20.0.0/24', 'wg0'),
        makeHostRoute('fd00::/49', 'eth1'),
        makeHostRoute('fd00:0:0:8000::/49', 'eth2'),
      ),
    },
  ],
  [
    'pool-overlap',
    'ok',
    /no network/,
    routes(
      makeHostRoute('172.16.0.0/12', 'eth1', { isOnLink: false }),
      makeHostRoute('172.0.0.0/8', 'eth1'),
    ),
  ],
  [
    'pool-overlap',
    'unknown',
    /told from those/,
    {
      routes: {
        isWhole: false,
        routes: [
          { ...makeHostRoute('172.16.4.0/22', 'eth0', { isOnLink: false }), protocol: undefined },
        ],
      },
    },
  ],
  [
    'docker-pools',
    'warn',
    /172\.17\.0\.0\/16/,
    { docker: knownFact({ isThere: true, pools: ['172.17.0.0/16'] }) },
  ],
  [
    'docker-pools',
    'ok',
    /default pools/,
    { docker: knownFact({ isThere: true, pools: undefined }) },
  ],
  [
    'docker-pools',
    'ok',
    /elsewhere/,
    { docker: knownFact({ isThere: true, pools: ['192.168.0.0/16'] }) },
  ],
  ['docker-pools', 'unknown', /not to be seen/, { docker: unreadableFact }],
  [
    'next-hop',
    'warn',
    /10\.9\.0\.1 of b/,
    {
      agent: {
        ...makeHealthyAgentFacts(),
        peers: makeHealthyAgentFacts().peers.map((peer) => ({
          ...peer,
          nextHops: peer.name === 'b' ? ['10.9.0.1'] : peer.nextHops,
        })),
      },
    },
  ],
  [
    'next-hop',
    'warn',
    /10\.9\.0\.2 of h2/,
    { ...noAgent, seeds: [{ seed: 'h2', addresses: ['10.9.0.2'], answer: dropped }] },
  ],
  [
    'next-hop',
    'ok',
    /1 of them behind routers/,
    {
      ...noAgent,
      setup: { ...sampleDoctorSettings, isTunnelEnabled: true },
      seeds: [{ seed: 'h2', addresses: ['10.9.0.2'], answer: dropped }],
    },
  ],
  ['next-hop', 'ok', /2 next hops/, {}],
  [
    'forward-policy',
    'fail',
    /FORWARD drops.*iptables-nft/,
    factsWithIptablesRules(':FORWARD DROP [0:0]'),
  ],
  [
    'forward-policy',
    'fail',
    /FORWARD drops/,
    factsWithIptablesRules(
      ':FORWARD ACCEPT [0:0]',
      '-A FORWARD -j REJECT --reject-with icmp-host-prohibited',
    ),
  ],
  [
    'forward-policy',
    'ok',
    /lets/,
    factsWithIptablesRules(
      ':FORWARD DROP [0:0]',
      ':STARLING - [0:0]',
      '-A FORWARD -j DOCKER-USER',
      '-A DOCKER-USER -m comment --comment starling -j STARLING',
      '-A STARLING -i starling0 -j ACCEPT',
      '-A STARLING -o starling0 -j ACCEPT',
    ),
  ],
  ['forward-policy', 'fail', /FORWARD drops/, { ...noAgent, ...allowingOnlyHttp }],
  // `status` takes this for the operator's choice, and is OK.
  ['forward-policy', 'warn', /FORWARD drops/, allowingOnlyHttp],
  ['ports', 'fail', /refuses TCP port 7871/, factsWithIptablesRules(':INPUT DROP [0:0]')],
  ['ports', 'unknown', /not to be seen/, { firewall: unreadableFact }],
  [
    'forward-policy',
    'ok',
    /lets/,
    factsWithIptablesRules(':FORWARD DROP [0:0]', '-A FORWARD -s 172.16.0.0/12 -j ACCEPT'),
  ],
  [
    'forward-policy',
    'ok',
    /lets/,
    factsWithIptablesRules(':FORWARD ACCEPT [0:0]', '-A FORWARD -p tcp --dport 25 -j DROP'),
  ],
  ['forward-policy', 'unknown', /not to be seen/, { iptables: unreadableFact }],
  ['forward-chain', 'fail', /chain f of table inet t drops/, forwarding('t', ['pass', 'drop'])],
  ['forward-chain', 'ok', /no chain/, forwarding('t', ['pass', 'pass'], { policy: 'drop' })],
  ['forward-chain', 'ok', /no chain/, forwarding('t', ['unknown', 'pass'])],
  [
    'forward-chain',
    'unknown',
    /it depends/,
    forwarding('t', ['unknown', 'pass'], { policy: 'drop' }),
  ],
  ['forward-chain', 'unknown', /not to be seen/, { forwarding: unreadableFact }],
  ['firewalld', 'ok', /does not run/, {}],
  ['firewalld', 'fail', /from and to containers/, forwarding('firewalld', ['drop', 'drop'])],
  ['firewalld', 'fail', /packets to containers/, forwarding('firewalld', ['pass', 'drop'])],
  ['firewalld', 'ok', /lets/, forwarding('firewalld', ['pass', 'pass'])],
  [
    'bridge-filter',
    'warn',
    /do not reach each other/,
    {
      ...factsWithIptablesRules(':FORWARD DROP [0:0]'),
      ...sysctls(['bridge/bridge-nf-call-iptables', '1']),
    },
  ],
  ['bridge-filter', 'ok', /lets them through/, sysctls(['bridge/bridge-nf-call-iptables', '1'])],
  [
    'bridge-filter',
    'unknown',
    /not known/,
    { iptables: unreadableFact, ...sysctls(['bridge/bridge-nf-call-iptables', '1']) },
  ],
  ['forward-unlimited', 'warn', /IPv4 and IPv6 forwarding/, { unlimited: [4, 6] }],
  ['agent', 'unknown', /no agent listens/, noAgent],
  [
    'agent-here',
    'unknown',
    /namespace/,
    { agent: { ...makeHealthyAgentFacts(), isInThisNamespace: false } },
  ],
  [
    'convergence',
    'warn',
    /not converged/,
    agentWith({
      convergence: {
        converged: false,
        claimed: true,
        digestsEqual: false,
        kernelEqual: true,
        pathsTested: true,
      },
    }),
  ],
  [
    'problem',
    'fail',
    /\[leases-unreadable\]/,
    agentWith({
      problems: [{ code: 'leases-unreadable', level: 'error', message: 'm', mend: 'x', cause: 0 }],
    }),
  ],
  [
    'problem',
    'warn',
    /\[route-alien\]/,
    agentWith({
      problems: [{ code: 'route-alien', level: 'warn', message: 'm', mend: 'x', cause: 0 }],
    }),
  ],
  [
    'problem',
    'warn',
    /^2 more problems$/,
    agentWith({
      problems: Array.from({ length: 5 }, () => ({
        code: 'route-alien',
        level: 'warn',
        message: 'm',
        mend: 'x',
        cause: 0,
      })),
    }),
  ],
  [
    'problem',
    'fail',
    /\[route-dead\]$/,
    agentWith({
      problems: [
        { code: 'route-dead', level: 'error', message: 'm', mend: 'x', cause: 2 },
        { code: 'uplink-missing', level: 'warn', message: 'm', mend: 'x', cause: 0 },
      ],
    }),
  ],
  ['seed', 'warn', /does not resolve/, seed({ addresses: [] })],
  ['seed', 'fail', /is silent/, { ...noAgent, ...seed({ answer: dropped }) }],
  [
    'seed',
    'warn',
    /no agent listens/,
    seed({
      addresses: ['10.0.1.71'],
      answer: { outcome: 'refused', error: 'ECONNREFUSED', ms: 1 },
    }),
  ],
  ['seed', 'ok', /h9 is silent; no node of the cluster is there/, seed({ answer: dropped })],
  [
    'seed',
    'warn',
    /h9 is silent/,
    { ...agentWith({ phase: 'joining' }), ...seed({ answer: dropped }) },
  ],
  [
    'clock',
    'warn',
    /the clock of b/,
    agentWith({
      problems: [
        {
          code: 'clock-skew',
          level: 'warn',
          message: 'the clock of b is 90 s ahead',
          mend: 'NTP',
          cause: 0,
        },
      ],
    }),
  ],
  ['clock', 'unknown', /no peer/, agentWith({ peersConnected: 0 })],
  [
    'version',
    'warn',
    /1 run 0\.2\.0/,
    {
      agent: {
        ...makeHealthyAgentFacts(),
        peers: makeHealthyAgentFacts().peers.map((peer) =>
          peer.name === 'b' ? { ...peer, software: '0.2.0' } : peer,
        ),
      },
    },
  ],
  ['version', 'warn', /this command is 9/, { ownSoftware: '9' }],
  ['reachability', 'ok', /3 were not asked/, probe('refused')],
  ['reachability', 'fail', /silent from 172\.16\.0\.1: 172\.16\.4\.1 of b/, probe('silent')],
  [
    'reachability',
    'fail',
    /172\.16\.4\.1 of b: this host has no working route there/,
    { ...probe('silent'), ...agentWith({}, { routes: [offLink] }) },
  ],
  ['reachability', 'fail', /unreachable from/, probe('unreachable')],
  ['reachability', 'unknown', /does not have/, probe('no-source')],
  [
    'reachability',
    'unknown',
    /no confirmed subnet/,
    { reachability: undefined, unprobed: 'this node has no confirmed subnet to send tests from' },
  ],
]

const baseChecks = collectDoctorChecks([])
const checks = collectDoctorChecks(await loadFeatureChecks(features))
const diagnose = (facts: DoctorFacts) => diagnoseBy(facts, baseChecks)

const linesOf = (code: string, change: Partial<DoctorFacts>): readonly ReportLine[] =>
  diagnose({ ...doctorFactsOfHealthyHost(), ...change }).filter((line) => line.code === code)

describe('the doctor', () => {
  registerTestsForDoctorChecks(baseChecks, doctorFactsOfHealthyHost, cases)

  test('has one code for each check', () => {
    assert.equal(new Set(checks.map(({ code }) => code)).size, checks.length)
  })

  test("checks only the firewall's ports if no bridge is managed", () => {
    const lines = diagnose({
      ...doctorFactsOfHealthyHost(),
      setup: { ...sampleDoctorSettings, bridge: '' },
    })
    const shown = lines.filter(({ code, group }) => group === 'firewall' || code === 'kernel')
    assert.deepEqual(
      shown.map(({ code }) => code),
      ['ports'],
    )
  })

  test('reports what it can about a host without an agent, and calls the rest unknown', () => {
    const lines = diagnose({ ...doctorFactsOfHealthyHost(), ...noAgent, reachability: undefined })
    const cluster = lines.filter(({ group }) => group === 'cluster').map(({ code }) => code)
    assert.deepEqual(cluster, ['agent', 'seed'])
    assert.equal(worstVerdict(lines), 'unknown')
  })
})

test("a tunnel's far end is not taken for the destination of its route", () => {
  const text = '[{"dst":"172.16.4.0/22","encap":"ip","id":83,"dst":"10.2.0.1","dev":"starling-x"}]'
  assert.equal(parseIpRoutes(text, 4)[0]?.prefix.text, '172.16.4.0/22')
})

test('suggests no setting that is already on', () => {
  const opens = { setup: { ...sampleDoctorSettings, opensForwarding: true } }
  for (const change of [
    factsWithIptablesRules(':FORWARD DROP [0:0]'),
    forwarding('t', ['drop', 'drop']),
  ]) {
    const fixes = diagnose({ ...doctorFactsOfHealthyHost(), ...change, ...opens }).map(
      ({ mend: fix }) => fix,
    )
    assert.ok(fixes.some((fix) => /^(iptables|nft) /.test(fix)))
    assert.ok(!fixes.some((fix) => fix.includes('--open-forward')))
  }
})

test('the fix for a module follows from why it is missing', () => {
  const fixOf = (change: Partial<DoctorFacts>) =>
    linesOf('kernel', change)
      .map(({ mend }) => mend)
      .join()
  assert.match(
    fixOf(kernel({ veth: 'not-installed' })),
    /^run apt-get install linux-modules-extra-6/,
  )
  assert.match(
    fixOf(kernel({ veth: 'not-installed', bridge: 'not-built' })),
    /^boot another kernel/,
  )
  assert.match(fixOf(kernel({ veth: 'replaced' })), /^reboot/)
  const message = 'cannot set up bridge b: Linux 6.8.0-1010-aws lacks the module bridge'
  const reported = agentWith({
    problems: [{ code: 'bridge-failed', level: 'warn', message, mend: '', cause: 0 }],
  })
  for (const bridge of ['there', 'unknown'] as const)
    assert.match(
      fixOf({ ...kernel({ bridge }), ...reported }),
      /^on the host, run modprobe -a bridge;[^:]*$/,
    )
})
