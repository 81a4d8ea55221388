/**
 * Polls the bridge's ports and the containers behind them. Polls quickly while a new container has no port yet, and
 * slowly otherwise.
 */

import { existsSync } from 'node:fs'
import { BridgePortReader, formatMac } from '../../adapters/netlink/bridge-port-reader.ts'
import { dumpNeighbours } from '../../adapters/netlink/kernel-reader.ts'
import { solicitNeighbours } from '../../adapters/netlink/neighbours.ts'
import { NetlinkRequestSocket } from '../../adapters/netlink/netlink-request-socket.ts'
import type { Lease } from '../../core/addresses/lease.ts'
import { type Address, address } from '../../core/ip/address.ts'
import { containsAddress, type Prefix } from '../../core/ip/prefix.ts'
import { isInterfaceNameUsableInRules } from '../../core/kernel/tables/table.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { LinkDetails } from '../../ports/links.ts'
import type { ObservedBridgeAndPorts, ObservedBridgePort } from './core/placement/bridge-ports.ts'

const pollIntervalMs = { min: 10, max: 10_000 }
/** How long Docker usually takes to create a container's bridge port after the lease is granted. */
const dockerPortDelayMs = 1_000
/**
 * How long to wait for ARP or NDP replies. This can be short, because a container's network stack replies immediately.
 */
const neighbourReplyTimeoutMs = 20

export function watchBridgeLinks(context: DaemonContext): { read(): void; close(): Promise<void> } {
  const { config, agentControl, clock, deliver, wallMs, kernel } = context
  const socket = new NetlinkRequestSocket(65_536)
  const reader = new BridgePortReader(socket, { clock, knownLinks: kernel.knownLinks })
  let cancel = (): void => {}
  let isClosed = false
  let askedAt = clock.now()
  const read = coalesceRuns(async () => {
    if (isClosed) return
    const from = clock.now()
    const { ipam, isolate } = agentControl.view()
    const subnets = ipam.subnets.map(({ prefix }) => prefix)
    const own = { leases: ipam.leases(), subnets, leaseCutoffMs: wallMs() - dockerPortDelayMs }
    let ageMs = from - askedAt
    try {
      const { links, unbound } = await readLinks({ socket, reader, name: config.bridge }, own)
      deliver({ type: 'links-read', links })
      const awaitsFlags =
        links.bridge === 'unfiltered' && links.hasNetfilter && isolate !== 'declared'
      if (!awaitsFlags) ageMs = Number.POSITIVE_INFINITY
      for (const { sinceMs } of unbound) ageMs = Math.min(ageMs, wallMs() - sinceMs, from - askedAt)
    } catch (thrown) {
      if (!isClosed) deliver({ type: 'links-unreadable', error: errorMessageOf(thrown) })
    }
    const now = clock.now()
    const wantedMs = Math.max(pollIntervalMs.min, ageMs / 10, 2 * (now - from))
    cancel()
    if (!isClosed)
      cancel = clock.schedule(now + Math.min(wantedMs, pollIntervalMs.max), () => void read())
  })
  void read()
  return {
    read() {
      askedAt = clock.now()
      void read()
    },
    close() {
      isClosed = true
      cancel()
      return socket.close()
    },
  }
}

/**
 * Caches the object built for each bridge port. The policy code detects changes by object identity, so an unchanged
 * port must keep the same object.
 */
const portCache = new WeakMap<LinkDetails, ObservedBridgePort>()

interface LinkSources {
  readonly socket: NetlinkRequestSocket
  readonly reader: BridgePortReader
  readonly name: string
}

/**
 * Reads the bridge and its ports, and matches containers' leases to ports. Only leases from before `leaseCutoffMs` (a
 * wall-clock time) are expected to have a port, because a new container needs a moment to attach.
 */
async function readLinks(
  { socket, reader, name }: LinkSources,
  {
    leases,
    subnets,
    leaseCutoffMs,
  }: { leases: readonly Lease[]; subnets: readonly Prefix[]; leaseCutoffMs: number },
): Promise<{ links: ObservedBridgeAndPorts; unbound: Lease[] }> {
  const taken = new Set(leases.map(({ port }) => port?.name))
  // True if the lease's bridge port is still unknown, although the port should exist by now. CNI creates the port
  // before it requests the lease. Docker creates the port afterwards, so its leases get a grace period.
  const isPortOverdue = ({ port, mac, attachment, sinceMs }: Lease) =>
    !port && mac !== '' && (attachment.door === 'cni' || sinceMs < leaseCutoffMs)
  const found = await reader.read({
    bridge: name,
    isSafeToCache: (port) => taken.has(port.name),
    expectedMacs: leases.filter(isPortOverdue).map(({ mac }) => mac),
  })
  const { links: all, bridge, macs } = found
  const attached = found.ports.filter((link) => isInterfaceNameUsableInRules(link.name))
  const present = new Set(attached.map((link) => link.name))
  const unbound = leases.filter(({ port }) => !present.has(port?.name ?? ''))
  const addressesWithoutMac = unbound.flatMap(({ mac, address }) => (mac === '' ? address : []))
  const elsewhere = all.filter(
    (link) =>
      link.peer && link.master !== bridge?.ifindex && isInterfaceNameUsableInRules(link.name),
  )
  const siblings = Map.groupBy(elsewhere, ({ peer }) => peer?.namespaceId)
  const others = attached.filter(({ kind }) => kind !== 'veth')
  const behind = await readAddressesBehindPorts(socket, others, subnets)
  const links: ObservedBridgeAndPorts = {
    bridge: bridge ? (bridge.isFiltered ? 'filtered' : 'unfiltered') : 'absent',
    ...(bridge && { mac: formatMac(bridge.mac) }),
    hasNetfilter: existsSync('/proc/sys/net/bridge/bridge-nf-call-iptables'),
    hasIpvs: all.some((link) => link.name === 'kube-ipvs0'),
    ports: attached.map((link) => {
      const mac = macs.get(link.ifindex)
      const addresses = behind.get(link.ifindex)
      const siblingNames = siblings.get(link.peer?.namespaceId)?.map((each) => each.name) ?? []
      const known = portCache.get(link)
      const isSame = known && known.mac === mac && isDeepEqual(known.addresses, addresses)
      if (isSame && isDeepEqual(known.siblings, siblingNames)) return known
      const port = {
        name: link.name,
        isVeth: link.kind === 'veth',
        siblings: siblingNames,
        ...(mac && { mac }),
        ...(addresses && { addresses }),
      }
      portCache.set(link, port)
      return port
    }),
    answers:
      bridge && attached.length > 0
        ? await resolveMacAddresses(socket, bridge.ifindex, addressesWithoutMac)
        : [],
  }
  return { links, unbound }
}

async function resolveMacAddresses(
  socket: NetlinkRequestSocket,
  ifindex: number,
  addresses: readonly Address[],
): Promise<ObservedBridgeAndPorts['answers']> {
  const answers: ObservedBridgeAndPorts['answers'][number][] = []
  for (const [family, queried] of Map.groupBy(addresses, (address) => address.family)) {
    await solicitNeighbours(queried, neighbourReplyTimeoutMs)
    const neighbours = await dumpNeighbours(socket, family)
    const macs = new Map(
      neighbours.filter((each) => each.ifindex === ifindex).map(({ value, mac }) => [value, mac]),
    )
    for (const { value, text } of queried) {
      const mac = macs.get(value)
      if (mac) answers.push({ address: text, mac: formatMac(mac) })
    }
  }
  return answers
}

/**
 * Returns the addresses of the machines behind each bridge port, keyed by the port's ifindex and limited to `subnets`.
 * They come from the host's neighbour table. A machine appears there once it has resolved the host as its gateway.
 */
async function readAddressesBehindPorts(
  socket: NetlinkRequestSocket,
  ports: readonly LinkDetails[],
  subnets: readonly Prefix[],
): Promise<Map<number, string[]>> {
  const found = new Map(ports.map(({ ifindex }) => [ifindex, [] as string[]]))
  if (ports.length === 0) return found
  const learned = await dumpNeighbours(socket, 'bridge')
  const byMac = new Map(learned.map(({ mac, ifindex }) => [mac, found.get(ifindex)]))
  for (const subnet of subnets)
    for (const { value, mac } of await dumpNeighbours(socket, subnet.family)) {
      const neighbour = address(subnet.family, value)
      if (containsAddress(subnet, neighbour)) byMac.get(mac)?.push(neighbour.text)
    }
  return found
}
