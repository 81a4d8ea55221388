/**
 * The facts that `starling doctor` would gather on a healthy host. Each test overrides some of them to introduce one
 * fault.
 */

import { knownFact } from '../../../src/adapters/doctor/fact.ts'
import { availabilityByModule } from '../../../src/adapters/doctor/modules.ts'
import type { RouteOnHost } from '../../../src/adapters/doctor/routes.ts'
import type { BaseChain } from '../../../src/adapters/firewall/evaluate-chains.ts'
import { analyseFirewall } from '../../../src/adapters/firewall/survey.ts'
import { toClaimInfo, toPeerInfo, toStatusResponse } from '../../../src/api/status-response.ts'
import type { AgentFacts, DoctorFacts, DoctorSettings } from '../../../src/cli/doctor/check.ts'
import { messageCatalogue } from '../../all-features.ts'
import { healthyView, parseAddressOrThrow, parsePrefixOrThrow } from '../fake-agent.ts'

export const sampleDoctorSettings: DoctorSettings = {
  pools: [parsePrefixOrThrow('172.16.0.0/12')],
  bridge: 'starling0',
  interface: '',
  stateDir: '/var/lib/starling',
  port: 7871,
  protocol: 83,
  seeds: [],
  masquerades: false,
  opensForwarding: false,
  valuesByKey: new Map(),
  tunnelPort: 4790,
  wireguardPort: 0,
  isTunnelEnabled: false,
}

export const makeHostRoute = (
  prefix: string,
  link: string,
  { isOnLink = true, protocol = 2 }: { isOnLink?: boolean; protocol?: number | undefined } = {},
): RouteOnHost => ({ prefix: parsePrefixOrThrow(prefix), link, isOnLink, protocol, metric: 0 })

export function makeHealthyAgentFacts(): AgentFacts {
  const view = healthyView()
  return {
    status: {
      ...toStatusResponse(view, 1_000, new Map(), messageCatalogue.describe),
      inabilities: [],
    },
    claims: view.claims.map(toClaimInfo),
    routes: [],
    peers: view.nodes.map(toPeerInfo),
    settings: [],
    isInThisNamespace: true,
  }
}

export const emptyIptablesSaveLines = [
  '*raw',
  ':PREROUTING ACCEPT [0:0]',
  'COMMIT',
  '*filter',
  ':FORWARD ACCEPT [0:0]',
  'COMMIT',
]

/** Returns the analysis of a firewall with these IPv4 chains, for a host with one peer and the default ports. */
export function analysed(chains: readonly BaseChain[]): DoctorFacts['firewall'] {
  const site = {
    bridge: 'starling0',
    pools: sampleDoctorSettings.pools,
    subnets: [parsePrefixOrThrow('172.16.0.0/22')],
    opens: false,
    uplink: { name: 'eth0', address: parseAddressOrThrow('10.0.1.70') },
    peers: [parseAddressOrThrow('10.0.1.71')],
  }
  const needs = [{ kind: 'port', protocol: 'tcp', port: 7871 }, { kind: 'forwarding' }] as const
  return knownFact(
    analyseFirewall(new Map([[4, chains]]), { site, needs, links: ['eth0'], outer: [] }),
  )
}

export function doctorFactsOfHealthyHost(): DoctorFacts {
  return {
    setup: sampleDoctorSettings,
    agent: makeHealthyAgentFacts(),
    absence: undefined,
    ownSoftware: healthyView().own.software,
    netAdmin: knownFact(true),
    kernel: { release: '6.8.0-1010-aws', modules: availabilityByModule(() => 'there') },
    featureNeeds: [],
    state: knownFact({ path: '/var/lib/starling', freeBytes: 2 ** 33, freeFiles: 1_000 }),
    write: { ms: 1 },
    links: new Map([
      ['lo', 65_536],
      ['eth0', 1_500],
      ['starling0', 1_500],
    ]),
    sysctls: new Map([
      ['ipv4/ip_forward', '1'],
      ['ipv4/conf/all/rp_filter', '0'],
      ['ipv4/conf/eth0/rp_filter', '0'],
      ['ipv4/conf/eth0/forwarding', '1'],
      ['ipv4/conf/starling0/forwarding', '1'],
      ['ipv6/conf/all/forwarding', '1'],
      ['ipv6/conf/starling0/accept_ra', '0'],
      ['ipv4/neigh/default/gc_thresh3', '1024'],
      ['bridge/bridge-nf-call-iptables', '0'],
    ]),
    canWriteSysctls: true,
    routes: {
      isWhole: true,
      routes: [
        makeHostRoute('0.0.0.0/0', 'eth0', { isOnLink: false }),
        makeHostRoute('10.0.0.0/16', 'eth0'),
        makeHostRoute('172.16.0.0/22', 'starling0'),
        makeHostRoute('172.16.4.0/22', 'eth0', { isOnLink: false, protocol: 83 }),
      ],
    },
    uplink: 'eth0',
    networkd: knownFact({ isRunning: false, managesForeignRoutes: true, bridgeFile: '' }),
    networkManager: knownFact({ isRunning: false, unmanaged: [] }),
    docker: knownFact({ isThere: false, pools: undefined }),
    iptables: knownFact([
      { family: 4, program: 'iptables-nft', saveOutput: emptyIptablesSaveLines.join('\n') },
    ]),
    forwarding: knownFact([]),
    firewall: analysed([]),
    unlimited: [],
    seeds: [
      {
        seed: '10.0.1.71',
        addresses: ['10.0.1.71'],
        answer: { outcome: 'answered', error: '', ms: 1 },
      },
    ],
    reachability: {
      sourceAddresses: ['172.16.0.1'],
      probed: [{ name: 'b', gateway: '172.16.4.1', outcome: 'answered', ms: 0.4 }],
      unprobedCount: 0,
    },
    unprobed: undefined,
  }
}
