/**
 * Checks that the containers' address pool does not overlap this host's networks, or networks that Docker may create
 * later.
 */

import type { RouteOnHost } from '../../adapters/doctor/routes.ts'
import { dockerDefaultPools } from '../../core/ip/docker-pools.ts'
import { contains, overlaps, type Prefix, parsePrefix } from '../../core/ip/prefix.ts'
import { tunnelDeviceName, wireguardDeviceNameFor } from '../../core/text/device-names.ts'
import { formatShortList } from '../../core/text/format-list.ts'
import {
  type DoctorCheck,
  type DoctorFacts,
  evaluateFactIfKnown,
  failureFinding,
  inconclusiveFinding,
  type OneOrMoreFindings,
  okFinding,
  warningFinding,
} from './check.ts'

export const poolChecks: readonly DoctorCheck[] = [
  {
    code: 'pool-overlap',
    failureDescription:
      'Networks of this host lie inside the pool, so no node claims those subnets. If they cover all of it, this host gets no subnet.',
    fix: 'Choose a pool outside the networks of your hosts (--pool), or renumber that network.',
    evaluate: checkOverlap,
  },
  {
    code: 'docker-pools',
    failureDescription:
      "Docker may give a new network the subnet of another host, because its setting default-address-pools or starling's setting table has been changed.",
    fix: 'In /etc/docker/daemon.json, set default-address-pools outside the pool, and restart dockerd.',
    evaluate: checkDockerPools,
  },
]

function checkOverlap({ setup, routes, agent }: DoctorFacts): OneOrMoreFindings {
  const own = new Set(agent?.claims.filter((claim) => claim.own).map(({ prefix }) => prefix))
  const alien = routes.routes.filter((route) => {
    const { prefix, link, protocol, isOnLink } = route
    const isOurs = protocol === undefined ? !isOnLink || link === '' : protocol === setup.protocol
    const isContainers = link !== '' && (link === setup.bridge || isTunnel(link, setup.protocol))
    return (
      !isOurs && !isContainers && !own.has(prefix.text) && conflictsWithPools(prefix, setup.pools)
    )
  })
  const fix = (found: readonly RouteOnHost[]): string =>
    found.some(({ link }) => isDockerInterface(link))
      ? 'nothing, if the remaining subnets are enough; otherwise set default-address-pools in /etc/docker/daemon.json, or --pool, to another network'
      : 'nothing, if the remaining subnets are enough; otherwise renumber that network, or choose another --pool on all nodes'
  const findings = setup.pools.flatMap((pool): OneOrMoreFindings => {
    const inside = dropNestedRoutes(alien.filter(({ prefix }) => overlaps(prefix, pool)))
    if (inside.length === 0) return []
    const taken = countAddresses(inside.map(({ prefix }) => prefix))
    const poolSize = pool.last - pool.first + 1n
    const text = `${pool.text} holds ${formatShortList(inside.map(networkText))}`
    if (taken >= poolSize) {
      return failureFinding(
        `${text}, all of it: this node gets no subnet`,
        'on all nodes, set --pool to a network that this host does not use',
      )
    }
    const share = Number((taken * 1_000n) / poolSize) / 10 || 'less than 0.1'
    return warningFinding(`${text}: ${share} % of it stays unclaimed`, fix(inside))
  })
  if (findings.length > 0) return findings
  if (!routes.isWhole) {
    return inconclusiveFinding(
      'no network of this host lies in the pool; without iproute2, routes by gateways cannot be told from those of starling',
      'apt-get install iproute2',
    )
  }
  return okFinding(
    `no network of this host lies in ${formatShortList(setup.pools.map(({ text }) => text))}`,
  )
}

/**
 * Whether a prefix conflicts with one of the containers' address pools. A prefix that covers a whole pool is no
 * conflict, because starling's more specific subnet routes take precedence.
 */
const conflictsWithPools = (candidate: Prefix, pools: readonly Prefix[]): boolean =>
  pools.some((pool) => overlaps(pool, candidate) && !contains(candidate, pool))

const isTunnel = (link: string, protocol: number): boolean =>
  link === tunnelDeviceName(protocol) || link === wireguardDeviceNameFor(protocol)

const isDockerInterface = (link: string): boolean => /^(docker\d+|br-[0-9a-f]{12})$/.test(link)

const isVpnInterface = (link: string): boolean => /^(wg|tun|tap|tailscale|zt|ppp|nebula)/.test(link)

function networkText({ prefix, link, isOnLink }: RouteOnHost): string {
  const whose = isDockerInterface(link)
    ? "Docker's "
    : isVpnInterface(link)
      ? 'the VPN '
      : isOnLink
        ? 'the network '
        : 'the route '
  return `${whose}${prefix.text} on ${link || 'no link'}`
}

/** Drops duplicate routes, and routes whose prefix lies inside another route's prefix. */
function dropNestedRoutes(routes: readonly RouteOnHost[]): RouteOnHost[] {
  return routes.filter(
    ({ prefix }, index) =>
      !routes.some(
        (other, at) =>
          contains(other.prefix, prefix) && (other.prefix.text !== prefix.text || at < index),
      ),
  )
}

const countAddresses = (prefixes: readonly Prefix[]): bigint =>
  prefixes.reduce((sum, { first, last }) => sum + (last - first + 1n), 0n)

/** The value of the setting `table` for the only routing table that Docker reads. */
const mainTable = '254'

function checkDockerPools({ docker, setup }: DoctorFacts): OneOrMoreFindings {
  return evaluateFactIfKnown(docker, 'Docker', ({ isThere, pools }) => {
    if (!isThere) return okFinding('no Docker is here')
    if (!pools && (setup.valuesByKey.get('table') ?? mainTable) === mainTable)
      return okFinding(
        "Docker has its default pools, in which the agent's routes keep it from other hosts' subnets",
      )
    const bases =
      pools?.flatMap((text) => parsePrefix(text) ?? []) ??
      dockerDefaultPools.map(({ base }) => base)
    const inside = bases.filter((base) => setup.pools.some((pool) => overlaps(pool, base)))
    if (inside.length === 0) return okFinding('Docker takes its networks from elsewhere')
    const text = formatShortList(inside.map((base) => base.text))
    return warningFinding(
      `Docker may take new networks from ${text}, where other hosts have subnets`,
      'add "default-address-pools": [{"base": "192.168.0.0/16", "size": 24}] to /etc/docker/daemon.json (a network that is free here), and restart dockerd',
    )
  })
}
