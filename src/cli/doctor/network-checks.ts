/** Checks forwarding and the paths to other hosts. */

import type { RouteOnHost } from '../../adapters/doctor/routes.ts'
import { isLinkLocal, isLoopback, parseAddress } from '../../core/ip/address.ts'
import { containsAddress, overlaps } from '../../core/ip/prefix.ts'
import { formatCountedNoun, formatShortList } from '../../core/text/format-list.ts'
import { sysctlName } from '../../core/text/sysctl.ts'
import {
  type AgentFacts,
  type CheckFinding,
  type DoctorCheck,
  type DoctorFacts,
  type DoctorSettings,
  evaluateFactIfKnown,
  failureFinding,
  inconclusiveFinding,
  type OneOrMoreFindings,
  okFinding,
  warningFinding,
} from './check.ts'

export const networkChecks: readonly DoctorCheck[] = [
  {
    code: 'forwarding',
    failureDescription:
      'Forwarding is off, and the agent cannot switch it on: containers reach no other host.',
    fix: 'sysctl -w net.ipv4.ip_forward=1',
    evaluate: (facts) => checkForwarding(facts, poolFamilies(facts).map(globalForwardingSysctl)),
  },
  {
    code: 'interface-forwarding',
    failureDescription: 'Forwarding is off for an interface, so its packets end on this host.',
    fix: 'sysctl -w net.ipv4.conf.eth0.forwarding=1',
    evaluate: (facts) => {
      const links = [facts.uplink, facts.setup.bridge].filter((link) => facts.links.has(link))
      const settings = poolFamilies(facts).flatMap((family) =>
        links.map((link) => `ipv${family}/conf/${link}/forwarding`),
      )
      // Report per-interface forwarding only if forwarding is on globally. Otherwise the `forwarding` check already
      // reports the fault.
      const isGlobalForwardingOn = poolFamilies(facts).every(
        (each) => facts.sysctls.get(globalForwardingSysctl(each)) === '1',
      )
      return links.length === 0 || !isGlobalForwardingOn ? [] : checkForwarding(facts, settings)
    },
  },
  {
    code: 'router-advertisements',
    failureDescription:
      'The host accepts router advertisements on the bridge, so a container can become its default route and read its traffic. The agent switches this off, unless /proc/sys is read-only or the bridge carries the LAN.',
    fix: 'sysctl -w net.ipv6.conf.starling0.accept_ra=0',
    evaluate: (facts) =>
      checkRouterAdvertisements({
        ...facts,
        containers: facts.agent?.status.subnets.reduce((sum, { used }) => sum + used, 0),
      }),
  },
  {
    code: 'rp-filter',
    failureDescription:
      'The filter is strict (1), and answers may leave by another interface: the kernel silently drops such packets.',
    fix: 'sysctl -w net.ipv4.conf.eth0.rp_filter=2',
    evaluate: checkReversePath,
  },
  {
    code: 'neighbours',
    failureDescription:
      "The kernel's neighbour table (1024 entries by default) is three quarters full with nodes and containers. Once it is full, packets are lost at random.",
    fix: 'sysctl -w net.ipv4.neigh.default.gc_thresh2=8192 net.ipv4.neigh.default.gc_thresh3=16384',
    evaluate: (facts) =>
      facts.agent ? poolFamilies(facts).flatMap(checkNeighbours(facts, facts.agent)) : [],
  },
  {
    code: 'networkd',
    failureDescription:
      'systemd-networkd removes foreign routes when it restarts. The agent puts them back, but packets are lost meanwhile.',
    fix: 'Set ManageForeignRoutes=no in /etc/systemd/networkd.conf.d/starling.conf.',
    evaluate: ({ networkd }) =>
      evaluateFactIfKnown(networkd, 'systemd-networkd', ({ isRunning, managesForeignRoutes }) => {
        if (!isRunning) return okFinding('systemd-networkd does not run')
        if (!managesForeignRoutes) return okFinding('systemd-networkd leaves foreign routes alone')
        return warningFinding(
          'systemd-networkd removes foreign routes when it restarts',
          "mkdir -p /etc/systemd/networkd.conf.d && printf '[Network]\\nManageForeignRoutes=no\\n' > /etc/systemd/networkd.conf.d/starling.conf && systemctl restart systemd-networkd",
        )
      }),
  },
  {
    code: 'networkd-bridge',
    failureDescription:
      'systemd-networkd configures the bridge, because a file matches all interfaces. It takes containers off the bridge, and delays the boot.',
    fix: 'Copy deploy/systemd/00-starling.network to /etc/systemd/network. The Debian package does so.',
    evaluate: ({ networkd, setup: { bridge } }) => {
      if (!networkd.isKnown || !networkd.value.isRunning || bridge === '') return []
      const { bridgeFile } = networkd.value
      if (bridgeFile === '') return okFinding(`systemd-networkd leaves ${bridge} alone`)
      return warningFinding(
        `systemd-networkd configures ${bridge} by ${bridgeFile}, and takes containers off it`,
        `printf '[Match]\\nName=${bridge} veth*\\n[Link]\\nUnmanaged=yes\\n' > /etc/systemd/network/00-starling.network && networkctl reload`,
      )
    },
  },
  {
    code: 'network-manager',
    failureDescription: 'NetworkManager runs and may take over the bridge.',
    fix: 'Name the bridge in unmanaged-devices.',
    evaluate: ({ networkManager, setup: { bridge } }) =>
      bridge === ''
        ? []
        : evaluateFactIfKnown(networkManager, 'NetworkManager', ({ isRunning, unmanaged }) => {
            if (!isRunning) return okFinding('NetworkManager does not run')
            if (unmanaged.some((pattern) => matchesGlob(pattern, bridge))) {
              return okFinding(`NetworkManager leaves ${bridge} alone`)
            }
            return warningFinding(
              `NetworkManager may take over ${bridge}`,
              `printf '[keyfile]\\nunmanaged-devices+=interface-name:${bridge};interface-name:veth*\\n' > /etc/NetworkManager/conf.d/starling.conf && systemctl reload NetworkManager`,
            )
          }),
  },
  {
    code: 'uplink',
    failureDescription: 'No interface leads to other hosts, or the named one does not exist.',
    fix: 'Give an interface an address, or name it with --interface.',
    evaluate: checkUplink,
  },
  {
    code: 'mtu',
    failureDescription:
      'The bridge takes larger packets than the uplink, and large ones may get lost. IPv6 needs at least 1280.',
    fix: 'Give the bridge the MTU of the uplink, and run `starling cni install` for the containers.',
    evaluate: checkMtu,
  },
  {
    code: 'next-hop',
    failureDescription: 'A next hop is on no network of this host, and tunnels are off.',
    fix: 'Set `tunnel` to `cross-subnet` on all hosts, or `--next-hop` on that node to an address on a common link.',
    evaluate: checkNextHops,
  },
]

const netSysctlName = (setting: string): string => sysctlName(`net/${setting}`)

const poolFamilies = ({ setup }: DoctorFacts): (4 | 6)[] =>
  ([4, 6] as const).filter((family) => setup.pools.some((pool) => pool.family === family))

const globalForwardingSysctl = (family: 4 | 6): string =>
  family === 4 ? 'ipv4/ip_forward' : 'ipv6/conf/all/forwarding'

function checkForwarding(facts: DoctorFacts, settings: readonly string[]): OneOrMoreFindings {
  const names = (value: string | undefined): string[] =>
    settings.filter((setting) => facts.sysctls.get(setting) === value).map(netSysctlName)
  const off = names('0')
  const unread = names(undefined)
  const fix = off.map((name) => `sysctl -w ${name}=1`).join('; ')
  if (off.length > 0 && !facts.agent && facts.canWriteSysctls) {
    return okFinding(`off, and switched on when the agent starts: ${formatShortList(off)}`)
  }
  if (off.length > 0) return failureFinding(`off: ${formatShortList(off)}`, `${fix} (on the host)`)
  if (unread.length > 0) {
    return inconclusiveFinding(
      `cannot read ${formatShortList(unread)}`,
      'run starling doctor on the host itself',
    )
  }
  return okFinding(`on: ${formatShortList(settings.map(netSysctlName))}`)
}

/** `containers` is the number of addresses in use, or undefined if no agent runs. */
export function checkRouterAdvertisements({
  sysctls,
  setup,
  uplink,
  containers,
}: Pick<DoctorFacts, 'sysctls' | 'setup' | 'uplink'> & {
  readonly containers: number | undefined
}): OneOrMoreFindings {
  const { bridge } = setup
  const setting = `ipv6/conf/${bridge}/accept_ra`
  const value = sysctls.get(setting)
  // Skip the check if the sysctl does not exist, which means that IPv6 is disabled or the bridge is missing.
  if (value === undefined) return []
  // With accept_ra=1, the kernel accepts IPv6 router advertisements only while forwarding is off. With accept_ra=2, it
  // always accepts them.
  const acceptsAdvertisements =
    value === '2' || (value === '1' && sysctls.get(`ipv6/conf/${bridge}/forwarding`) !== '1')
  if (!acceptsAdvertisements)
    return okFinding(`containers on ${bridge} cannot give this host a route`)
  if (bridge === uplink) {
    return warningFinding(
      `${bridge} carries the LAN and containers: each of them can give this host a default route`,
      'give the containers a bridge of their own: --bridge starling0',
    )
  }
  if (containers === undefined)
    return okFinding(`${bridge} accepts router advertisements until the agent starts`)
  // The CNI plugin `bridge` sets the sysctl when it attaches the first container.
  return (containers > 0 ? failureFinding : warningFinding)(
    `a container on ${bridge} can give this host a default route (${netSysctlName(setting)} is ${value})`,
    `sysctl -w ${netSysctlName(setting)}=0 (on the host)`,
  )
}

function checkReversePath({ sysctls, uplink, routes, agent }: DoctorFacts): OneOrMoreFindings {
  const values = ['all', uplink].map((link) => sysctls.get(`ipv4/conf/${link}/rp_filter`))
  if (uplink === '' || values.includes(undefined)) {
    return inconclusiveFinding(
      'rp_filter: which interface leads to other hosts is not known',
      'name it: --interface',
    )
  }
  const mode = Math.max(...values.map(Number))
  if (mode !== 1)
    return okFinding(`${uplink} takes packets whose answers leave elsewhere (${mode})`)
  // Consider only IPv4 routes, because `rp_filter` has no IPv6 equivalent.
  const direct = onLinkRoutes(routes.routes).filter(({ prefix }) => prefix.family === 4)
  const lans = direct.filter(({ link }) => link === uplink)
  const overlappingRoutes = direct.filter(
    ({ link, prefix }) => link !== uplink && lans.some((lan) => overlaps(lan.prefix, prefix)),
  )
  const ipv4Routes = (agent?.routes ?? []).filter(({ prefix }) => !prefix.includes(':'))
  const elsewhere = ipv4Routes.flatMap(({ wanted }) =>
    wanted?.type === 'via' && wanted.interface !== uplink ? [wanted.interface] : [],
  )
  const others = [...new Set([...overlappingRoutes.map(({ link }) => link), ...elsewhere])]
  if (others.length === 0) {
    return okFinding(`${uplink} is strict (1), and is the only interface to other hosts`)
  }
  return warningFinding(
    `${uplink} drops packets whose answers leave by ${formatShortList(others)} (strict, 1)`,
    `sysctl -w ${netSysctlName(`ipv4/conf/${uplink}/rp_filter`)}=2`,
  )
}

const checkNeighbours =
  ({ sysctls }: DoctorFacts, { peers, status }: AgentFacts) =>
  (family: 4 | 6): OneOrMoreFindings => {
    const isOfFamily = (text: string): boolean => text.includes(':') === (family === 6)
    const limit = sysctls.get(`ipv${family}/neigh/default/gc_thresh3`)
    // The neighbour table's limit is unknown inside a container, because its sysctl exists only in the initial network
    // namespace.
    if (limit === undefined) {
      return inconclusiveFinding(
        `how many IPv${family} neighbours the kernel remembers`,
        'run starling doctor on the host',
      )
    }
    const nodes = peers.filter(({ self, nextHops }) => !self && nextHops.some(isOfFamily)).length
    const containers = status.subnets
      .filter(({ prefix }) => isOfFamily(prefix))
      .reduce((sum, { used }) => sum + used, 0)
    const needed = `${formatCountedNoun(nodes, 'node')} and ${formatCountedNoun(containers, 'container')}`
    const message = `the kernel remembers ${limit} IPv${family} neighbours, for ${needed}`
    if (nodes + containers < Number(limit) * 0.75) return okFinding(message)
    const setting = `net.ipv${family}.neigh.default.gc_thresh`
    return warningFinding(message, `sysctl -w ${setting}2=8192 ${setting}3=16384`)
  }

/** Matches a name against a glob pattern in which `*` is the only wildcard. */
function matchesGlob(pattern: string, name: string): boolean {
  const parts = pattern.split('*').map((part) => part.replace(/[.+?^${}()|[\]\\]/g, '\\$&'))
  return new RegExp(`^${parts.join('.*')}$`).test(name)
}

function checkUplink({ agent, setup, uplink, links, routes }: DoctorFacts): OneOrMoreFindings {
  const named = setup.interface
  // If the agent has found an uplink, the interface exists even though `links` lacks it. The configured name is then
  // an altname (alternative interface name).
  if (named !== '' && !links.has(named) && !agent?.status.uplink) {
    return failureFinding(
      `there is no interface ${named}`,
      `set --interface to one of ${formatShortList([...links.keys()])}`,
    )
  }
  if (agent) {
    const { status } = agent
    const hops = status.nextHops.join(', ')
    if (hops === '') {
      return failureFinding(
        'no interface of this host leads to other hosts',
        'give an interface an address, or set --interface or --next-hop',
      )
    }
    return okFinding(`others route to ${hops}${status.uplink === '' ? '' : ` on ${status.uplink}`}`)
  }
  if (uplink !== '') return okFinding(`${uplink} leads to other hosts`)
  return routes.routes.length === 0
    ? failureFinding('this host has no network', 'give an interface an address')
    : inconclusiveFinding(
        'which interface leads to other hosts',
        'name it: --interface, or give --seed',
      )
}

/** `mtu` is 0 if unknown. */
export const checkIpv6Mtu = ({ pools }: DoctorSettings, uplink: string, mtu = 0): CheckFinding[] =>
  mtu > 0 && mtu < 1_280 && pools.some(({ family }) => family === 6)
    ? [failureFinding(`${uplink} takes ${mtu} bytes`, `ip link set dev ${uplink} mtu 1500`)]
    : []

function checkMtu(facts: DoctorFacts): OneOrMoreFindings {
  const { links, uplink, setup } = facts
  const uplinkMtu = links.get(uplink)
  const bridgeMtu = links.get(setup.bridge)
  if (uplinkMtu === undefined) {
    return inconclusiveFinding(
      'MTU: which interface leads to other hosts is not known',
      'name it: --interface',
    )
  }
  const [tooSmall] = checkIpv6Mtu(setup, uplink, uplinkMtu)
  if (tooSmall) return tooSmall
  if (bridgeMtu !== undefined && bridgeMtu > uplinkMtu) {
    return warningFinding(
      `${setup.bridge} takes ${bridgeMtu} bytes, and ${uplink} ${uplinkMtu}`,
      `ip link set dev ${setup.bridge} mtu ${uplinkMtu}; starling cni install; start the containers again`,
    )
  }
  const problem = facts.agent?.status.problems.find(({ code }) => code === 'path-mtu')
  if (problem) return failureFinding(problem.message, problem.mend)
  const mtus = facts.agent?.peers.flatMap(({ paths }) => paths.map(({ mtu }) => mtu)) ?? []
  const narrowest = mtus.length > 0 ? `, the narrowest path ${Math.min(...mtus)}` : ''
  return okFinding(
    `${uplink} takes ${uplinkMtu} bytes${bridgeMtu === undefined ? '' : `, ${setup.bridge} ${bridgeMtu}`}${narrowest}`,
  )
}

function checkNextHops({ agent, seeds, routes, setup }: DoctorFacts): OneOrMoreFindings {
  const lans = onLinkRoutes(routes.routes)
  const isDirectlyReachable = (text: string): boolean => {
    const address = parseAddress(text)
    return (
      !address ||
      isLoopback(address) ||
      isLinkLocal(address) ||
      lans.some(({ prefix }) => containsAddress(prefix, address))
    )
  }
  const hopsToCheck = agent
    ? agent.peers
        .filter(({ self }) => !self)
        .flatMap(({ name, nextHops }) => nextHops.map((text) => ({ text, name })))
    : seeds.flatMap(({ seed, addresses }) => addresses.map((text) => ({ text, name: seed })))
  if (hopsToCheck.length === 0) return []
  const offLinkHops = hopsToCheck.filter(({ text }) => !isDirectlyReachable(text))
  if (offLinkHops.length === 0)
    return okFinding(
      `${formatCountedNoun(hopsToCheck.length, 'next hop')} on networks of this host`,
    )
  if (setup.isTunnelEnabled || setup.wireguardPort) {
    return okFinding(
      `${formatCountedNoun(hopsToCheck.length, 'next hop')}, ${offLinkHops.length} of them behind routers`,
    )
  }
  const names = offLinkHops.map(({ text, name }) => (text === name ? text : `${text} of ${name}`))
  return warningFinding(
    `on no network of this host: ${formatShortList(names)}`,
    'set tunnel to cross-subnet on all hosts; or set --next-hop on that node to an address on a common link',
  )
}

const onLinkRoutes = (routes: readonly RouteOnHost[]): RouteOnHost[] =>
  routes.filter(({ isOnLink, link, prefix }) => isOnLink && link !== '' && prefix.length > 0)
