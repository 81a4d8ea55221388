/** Event and problem codes about the network paths to other hosts. */

import type { EncapsulationReason } from '../kernel/route.ts'
import { minimumMtuByFamily, tunnelOverheadBytesByFamily } from '../paths/candidates.ts'
import type {
  DestinationWithPathProblem,
  DetectedNat,
  NoTunnelReason,
  OffLinkNextHopDiagnosis,
} from '../paths/path-view.ts'
import type { ProbeFailureReason } from '../paths/probe.ts'
import type { NodeId } from '../records/record.ts'
import { unreachable } from '../step/invariant.ts'
import { describePath } from '../text/path.ts'
import {
  defineLogEvent,
  defineProblem,
  exampleNodeId,
  exampleNodeName,
  examplePrefix,
  infoMessage,
  warningMessage,
} from './code.ts'

const exampleDestination = { node: exampleNodeId, name: exampleNodeName, prefix: examplePrefix }
const exampleOffLinkRoute = {
  prefix: examplePrefix,
  nextHop: '192.0.2.9',
  origin: exampleNodeId,
  port: 4790,
} as const

/**
 * Describes a path to another host on which probes get no replies. `port` is the UDP port of the tunnel that was tried
 * as a fallback, or 0 if none was tried.
 */
type SilentPath = Readonly<
  {
    silence: ProbeFailureReason
    port: number
    /** Why no tunnel was tried. */
    lack?: NoTunnelReason
    /** The MTU of the network between the hosts, if it is too small for a tunnel. */
    mtu?: number
  } & DestinationWithPathProblem &
    Partial<DetectedNat>
>

export const networkPathEventDefinitions = {
  'path-changed': defineLogEvent<
    {
      endpoint: string
      mtu: number
      wrapped?: EncapsulationReason
      relay?: string
    } & DestinationWithPathProblem
  >({
    meaning: 'Probes made the agent move the traffic to a host to another path, or change its MTU.',
    examples: [
      { ...exampleDestination, endpoint: '10.0.1.73', mtu: 1450, wrapped: 'direct-silent' },
      { ...exampleDestination, endpoint: '10.0.1.73', mtu: 1500 },
    ],
    describe: ({ name, prefix, mtu, ...path }) =>
      infoMessage(`the path to ${prefix} of ${name} is now ${describePath(path)}, with MTU ${mtu}`),
  }),
  'path-silent': defineProblem<SilentPath>({
    meaning:
      'The other host is on this LAN and its agent runs, but no packets pass between the two subnets. The route stays.',
    examples: [
      { ...exampleDestination, silence: 'dropped', port: 0 },
      { ...exampleDestination, silence: 'dropped', port: 4790 },
      {
        ...exampleDestination,
        prefix: 'fd00:10:1::/64',
        silence: 'dropped',
        port: 0,
        lack: 'mtu',
        mtu: 1280,
      },
      { ...exampleDestination, silence: 'unrouted', port: 4790 },
      { ...exampleDestination, silence: 'unreached', port: 4790 },
    ],
    describe: (note) => {
      const [cause, fix] = explainSilentPath(note)
      return warningMessage(`no packets pass to ${note.prefix} of ${note.name}: ${cause}`, fix)
    },
    check: '`starling peers` on both hosts',
    fix: 'Let the pool or the tunnel pass: see [networks.md](../guides/networks.md).',
  }),
  /**
   * The route's `mtu` is higher than the `measured` path MTU. The agent cannot lower the route's MTU, either because
   * the operator has set it or because it is already the minimum for the address family.
   */
  'path-mtu': defineProblem<
    { measured: number; mtu: number; isSetting: boolean } & DestinationWithPathProblem
  >({
    meaning:
      'The route allows larger packets than the path carries, so connections open and then stall.',
    examples: [
      { ...exampleDestination, measured: 1364, mtu: 1450, isSetting: true },
      {
        ...exampleDestination,
        prefix: 'fd00:10:1::/64',
        measured: 1244,
        mtu: 1280,
        isSetting: false,
      },
    ],
    describe: ({ name, prefix, measured, mtu, isSetting }) =>
      warningMessage(
        `the path to ${prefix} of ${name} has MTU ${measured}, but ${isSetting ? 'the setting mtu allows' : 'its address family needs'} ${mtu}`,
        isSetting
          ? `remove the setting, or set --mtu ${measured}`
          : `raise the MTU of the network between the two hosts by ${mtu - measured}`,
      ),
    check: '`tracepath` to the other host',
    fix: 'Remove the setting `mtu`, or raise the MTU of the network.',
  }),
  'probes-blocked': defineProblem<{ error: string } & DestinationWithPathProblem>({
    meaning:
      "This host's output rules drop the agent's probes, or another program has their UDP port. Nobody knows whether packets pass.",
    examples: [{ ...exampleDestination, error: 'send EPERM 172.16.8.1:7871' }],
    describe: ({ name, prefix, error }) =>
      warningMessage(
        `cannot test the path to ${prefix} of ${name}: ${error}`,
        "allow UDP to that port of the pool in this host's output rules, or end the program that has the port",
      ),
    check: '`nft list ruleset` and `ss -ulpn`',
  }),
  'probes-overrun': defineProblem<{ port: number }>({
    meaning:
      'For 10 s or more the agent has lacked CPU time, or its probe port has been flooded, so a lost probe proves nothing. Paths stay as they are, and nobody knows whether packets pass. The problem ends 10 s after the agent has caught up.',
    examples: [{ port: 7871 }],
    describe: ({ port }) =>
      warningMessage(
        `cannot test paths: the agent does not read UDP port ${port} in time`,
        'give the agent more CPU, or stop the program that floods this port of the gateway',
      ),
    check: '`top` and `tcpdump -ni any udp port 7871`',
  }),
  'route-off-link': defineProblem<{ prefix: string; origin: NodeId } & OffLinkNextHopDiagnosis>({
    meaning:
      'The next hop of the route is behind a router, and no tunnel leads there, or nothing answers through it. The route through a silent tunnel stays.',
    examples: [
      { ...exampleOffLinkRoute, lack: 'not-offered' },
      { ...exampleOffLinkRoute, lack: 'silent' },
      { ...exampleOffLinkRoute, lack: 'behind-nat', nat: 'here', seenAt: '203.0.113.7' },
      { ...exampleOffLinkRoute, prefix: 'fd00:10:1::/64', lack: 'mtu', mtu: 1280 },
    ],
    describe: (note) => {
      const { prefix, nextHop, lack } = note
      const [cause, fix] = explainTunnelProblem(note)
      const what = lack === 'silent' || lack === 'behind-nat' ? 'does not work' : 'is not installed'
      return warningMessage(
        `route ${prefix} ${what}: next hop ${nextHop} is not on-link${cause && `, and ${cause}`}`,
        fix,
      )
    },
    check: '`ip route get NEXT_HOP` names a gateway',
    fix: 'Open UDP port 4790 between the hosts, in both directions. [networks.md](../guides/networks.md) covers NAT and the MTU.',
  }),
}

type CauseAndFix = readonly [cause: string, fix: string]

function explainSilentPath(note: SilentPath): CauseAndFix {
  const { silence, port, name } = note
  if (silence === 'unrouted')
    return ['that host has no route back', `run starling status on ${name}`]
  if (silence === 'unreached')
    return ['its agent cannot be reached from here either', openAgentPortAdvice]
  const allow =
    "let the network pass the pool's addresses (in a cloud, switch off the source check)"
  const [noTunnel, fix] = explainFailedFallback(note)
  return note.nat && port !== 0
    ? explainNat(note)
    : [
        `test packets get no answer, perhaps because a filter drops them, and ${noTunnel}`,
        `${fix}, or ${allow}`,
      ]
}

/** Explains why falling back to a tunnel has not repaired a path that gets no replies, and what to do about it. */
function explainFailedFallback(note: SilentPath): CauseAndFix {
  const { lack, port } = note
  if (port !== 0) return ['the tunnel does not answer either', adviceToOpenPort(port)]
  return lack === undefined || lack === 'off'
    ? ['this host has no tunnel to fall back to', 'set --tunnel cross-subnet on both hosts']
    : explainTunnelProblem({ ...note, lack })
}

function explainTunnelProblem(
  offLink: Omit<OffLinkNextHopDiagnosis, 'nextHop'> & { readonly prefix: string },
): CauseAndFix {
  const { lack, port, mtu, prefix } = offLink
  switch (lack) {
    case undefined:
      return ['', 'set --next-hop or --interface on that node']
    case 'off':
      return ['', 'set tunnel to cross-subnet, or set --next-hop or --interface on that node']
    case 'not-offered':
      return [
        'its node offers no tunnel',
        'set --tunnel cross-subnet on that node; upgrade it first if it has no such setting',
      ]
    case 'other-port':
      return [
        port ? `its node has another tunnelPort than ${port}` : 'its node has another tunnelPort',
        'set tunnelPort to the same number on both',
      ]
    case 'no-address':
      return [
        'the two hosts have no address for a tunnel',
        'give both hosts addresses of one family that routers know (--next-hop); with encryption, a host that has both families can relay',
      ]
    case 'mtu': {
      const family = prefix.includes(':') ? 6 : 4
      return [
        `MTU ${mtu} is too small for IPv${family} inside a tunnel`,
        `raise the MTU of both hosts' network to ${minimumMtuByFamily[family] + tunnelOverheadBytesByFamily[6]} or more`,
      ]
    }
    case 'silent':
      return [
        `nothing that is sent to its UDP port ${port} is answered`,
        adviceForSilentTunnel(offLink),
      ]
    case 'behind-nat':
      return explainNat(offLink)
    default:
      return unreachable(lack)
  }
}

function adviceForSilentTunnel({
  silence,
  port,
}: Omit<OffLinkNextHopDiagnosis, 'nextHop'>): string {
  if (silence === 'unrouted') return 'run starling status on that host, which has no route back'
  const open =
    silence === 'unreached'
      ? `${openAgentPortAdvice}, and ${adviceToOpenPort(port)}`
      : adviceToOpenPort(port)
  return `a firewall may drop the packets: ${open}`
}

const openAgentPortAdvice = "let the agents' TCP port pass between the two hosts"

function explainNat({ nat, seenAt }: Partial<DetectedNat>): CauseAndFix {
  const host = nat === 'here' ? 'this host' : 'that host'
  return [
    `${host} is behind NAT, at ${seenAt}`,
    `if that is 1:1 NAT, set --public-address ${seenAt} on ${host}; otherwise set --encrypt on, on all hosts`,
  ]
}

const adviceToOpenPort = (port?: number): string =>
  `let UDP port ${port} pass between the two hosts, in both directions`
