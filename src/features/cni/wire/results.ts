/** Answers CNI calls: the result of ADD, and the findings of CHECK, GC and STATUS. */

import type { Lease } from '../../../core/addresses/lease.ts'
import { type Address, type Family, parseAddress } from '../../../core/ip/address.ts'
import { gatewayOf } from '../../../core/ip/pool.ts'
import { containsAddress, parseInterfaceAddress } from '../../../core/ip/prefix.ts'
import type { AgentView } from '../../../core/vocabulary/view.ts'
import { asObject, type JsonObject, quoteAndTruncate } from '../../../wire/files/foreign-json.ts'
import {
  isLeaseNewerThanCniCall,
  type UptimeAndWallTime,
  type UptimeTimestamp,
} from './call-time.ts'
import { CniFailure } from './failure.ts'
import {
  type CniDns,
  type CniNetworkConfig,
  isVersionAtLeast,
  type RouteSpec,
} from './network-config.ts'

/** Formats the leases of one attachment as an ADD result in the requested CNI version. */
export function formatCniAddResult(
  leases: readonly Lease[],
  conf: CniNetworkConfig,
  agentDns?: CniDns,
): string {
  const { version } = conf
  const dns = mergeDnsSettings(conf.dns, agentDns)
  const routes = conf.routes ?? defaultRoutes(leases)
  const shape = isVersionAtLeast(version, '0.3.0')
    ? {
        ips: leases.map((lease) => formatIpConfig(lease, !isVersionAtLeast(version, '1.0.0'))),
        routes,
      }
    : Object.fromEntries(
        leases.map((lease) => [`ip${lease.address.family}`, formatLegacyIpConfig(lease, routes)]),
      )
  return `${JSON.stringify({ cniVersion: version, ...shape, dns })}\n`
}

/** Adds the agent's DNS settings to the result of the earlier plugins in the CNI chain, and formats it. */
export const formatCniResultWithDns = (result: JsonObject, agentDns: CniDns | undefined): string =>
  `${JSON.stringify({ ...result, dns: mergeDnsSettings(asObject(result.dns) ?? {}, agentDns) })}\n`

/**
 * Merges the CNI network's DNS settings (`networkDns`) over the agent's (`agentDns`). If the network sets nameservers,
 * the agent's settings are ignored entirely.
 */
const mergeDnsSettings = (networkDns: CniDns | JsonObject, agentDns: CniDns | undefined): object =>
  networkDns.nameservers ? networkDns : { ...agentDns, ...networkDns }

const defaultRoutePrefixes: Readonly<Record<Family, string>> = { 4: '0.0.0.0/0', 6: '::/0' }

function defaultRoutes(leases: readonly Lease[]): readonly RouteSpec[] {
  const gateways = new Map(leases.map(({ subnet }) => [subnet.family, gatewayOf(subnet).text]))
  return [...gateways].map(([family, gw]) => ({ dst: defaultRoutePrefixes[family], gw }))
}

function formatIpConfig(lease: Lease, withFamily: boolean) {
  const family = withFamily ? { version: `${lease.address.family}` } : {}
  return {
    ...family,
    address: addressWithPrefixLength(lease),
    gateway: gatewayOf(lease.subnet).text,
  }
}

/** Formats a lease for CNI 0.1.0 and 0.2.0, whose results hold one address per IP family, together with its routes. */
function formatLegacyIpConfig(lease: Lease, routes: readonly RouteSpec[]) {
  const isV6 = lease.address.family === 6
  return {
    ip: addressWithPrefixLength(lease),
    gateway: gatewayOf(lease.subnet).text,
    routes: routes.filter(({ dst }) => dst.includes(':') === isV6),
  }
}

const addressWithPrefixLength = ({ address, subnet }: Lease): string =>
  `${address.text}/${subnet.length}`

/** The addresses in `prevResult`, or undefined if the runtime sent none. */
export type AddressesInPrevResult = readonly Address[] | undefined

export function parsePrevResultAddresses({
  prevResult,
}: JsonObject): AddressesInPrevResult | CniFailure {
  if (prevResult === undefined || prevResult === null) return undefined
  const ips = asObject(prevResult)?.ips ?? []
  if (!Array.isArray(ips)) return new CniFailure('config', 'prevResult.ips is not a list')
  const addresses: Address[] = []
  for (const each of ips) {
    const text = asObject(each)?.address
    const address =
      typeof text === 'string'
        ? (parseInterfaceAddress(text)?.address ?? parseAddress(text))
        : undefined
    if (!address)
      return new CniFailure('config', `prevResult.ips: ${quoteAndTruncate(each)} is not an address`)
    addresses.push(address)
  }
  return addresses
}

/**
 * Returns a failure if one of the addresses was lost to a container on another host, which can happen after a network
 * partition.
 */
export function checkAddressesStillOwned(
  leases: readonly Lease[],
  { kept }: Pick<AgentView, 'kept'>,
): CniFailure | undefined {
  for (const { address } of leases) {
    const { lostTo = '' } = kept.find(({ lease }) => lease.address.text === address.text) ?? {}
    if (lostTo === '') continue
    const message = `${address.text} is lost to a container of ${lostTo}: recreate this container, and it gets another address`
    return new CniFailure('leaseDiffers', message)
  }
  return undefined
}

/**
 * Returns a failure if an attachment's leases differ from `prevResult`. Ignores addresses in other subnets, which
 * belong to other plugins.
 */
export function checkAgainstPrevResult(
  leases: readonly Lease[],
  previous: AddressesInPrevResult,
): CniFailure | undefined {
  if (leases.length === 0) {
    return new CniFailure('leaseDiffers', 'no address is leased to this container and interface')
  }
  if (!previous) return undefined
  const has = new Set(previous.map(({ text }) => text))
  const lacking = leases.find(({ address }) => !has.has(address.text))
  if (lacking) {
    const message = `${lacking.address.text} is leased to this container, and prevResult lacks it`
    return new CniFailure('leaseDiffers', message)
  }
  const leased = new Set(leases.map(({ address }) => address.text))
  const foreign = previous.find(
    (address) =>
      !leased.has(address.text) && leases.some(({ subnet }) => containsAddress(subnet, address)),
  )
  return (
    foreign &&
    new CniFailure(
      'leaseDiffers',
      `prevResult has ${foreign.text}, which is not leased to this container`,
    )
  )
}

/**
 * The attachments that GC must keep, as `ID\0IFNAME`. Undefined if the runtime sent no list, in which case nothing is
 * collected.
 */
export type AttachmentsStillInUse = ReadonlySet<string> | undefined

/**
 * The JSON keys under which a GC call lists the attachments to keep. The second is an older name that libcni also
 * writes.
 */
const validAttachmentJsonKeys = ['cni.dev/valid-attachments', 'cni.dev/attachments'] as const

/** Parses the list of attachments in a GC call. Null counts as empty, because that is how Go encodes an empty list. */
export function parseAttachmentsStillInUse(json: JsonObject): AttachmentsStillInUse | CniFailure {
  const present = validAttachmentJsonKeys.filter((key) => key in json)
  if (present.length === 0) return undefined
  const valid = new Set<string>()
  for (const key of present) {
    const list = json[key] ?? []
    if (!Array.isArray(list)) return new CniFailure('config', `${key} is not a list`)
    for (const each of list) {
      const { containerID, ifname } = asObject(each) ?? {}
      if (typeof containerID !== 'string' || typeof ifname !== 'string') {
        return new CniFailure('config', `${key}: each has a containerID and an ifname`)
      }
      valid.add(gcAttachmentKey(containerID, ifname))
    }
  }
  return valid
}

/**
 * Returns the leases that a CNI GC call may release: those on `network` whose containers are not in `valid`. Excludes
 * leases granted after the call was made.
 */
export function leasesToGarbageCollect(
  { network, valid }: { readonly network: string; readonly valid: AttachmentsStillInUse },
  leases: readonly Lease[],
  call: UptimeTimestamp,
  now: UptimeAndWallTime,
): readonly Lease[] {
  if (!valid) return []
  return leases.filter(
    (lease) =>
      lease.attachment.door === 'cni' &&
      lease.attachment.network === network &&
      !valid.has(gcAttachmentKey(lease.attachment.id, lease.attachment.ifname)) &&
      !isLeaseNewerThanCniCall(lease, call, now),
  )
}

const gcAttachmentKey = (id: string, ifname: string): string => `${id}\0${ifname}`
