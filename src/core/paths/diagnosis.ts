/** Describes a path to the operator: its state, and why it carries no packets. */

import { type Address, isPrivate } from '../ip/address.ts'
import type { EncapsulationReason } from '../kernel/route.ts'
import { isAgentOrHostDown, type Liveness } from '../liveness/failure-report-store.ts'
import { areSeparatedByNat } from '../records/nat-sites.ts'
import type { UnderlayInfo } from '../records/record.ts'
import type { RecordMap } from '../records/record-map.ts'
import type { CoreConfig } from '../vocabulary/config.ts'
import type { LogNote, Problem } from '../vocabulary/note.ts'
import {
  isEncrypted,
  minimumMtuByFamily,
  smallestUplinkMtu,
  tunnelEndpointsOf,
} from './candidates.ts'
import type { PathToPeer } from './path-to-peer.ts'
import type { DetectedNat, OffLinkNextHopDiagnosis, PathView } from './path-view.ts'

/** If the remote host can be reached only through a tunnel and no tunnel works, returns the reason. */
export function diagnoseOffLinkNextHop(
  path: PathToPeer,
  here: UnderlayInfo | undefined,
): Omit<OffLinkNextHopDiagnosis, 'nextHop'> | undefined {
  const { current, noTunnelReason, state, nat, record } = path
  const port = here?.tunnel?.port ?? 0
  if (here && !current && noTunnelReason === 'mtu')
    return { lack: noTunnelReason, port, mtu: smallestUplinkMtu(here, record) }
  if (!current)
    return (
      noTunnelReason && {
        lack: noTunnelReason,
        port,
        ...(noTunnelReason === 'behind-nat' && natFromRecords(here, record)),
      }
    )
  if (state !== 'silent' || isEncrypted(current) || isOnLink(path)) return undefined
  return nat
    ? { lack: 'behind-nat', port, ...nat }
    : { lack: 'silent', port, silence: path.silence }
}

/**
 * Returns the path's problem, if any. Does not report a missing or broken tunnel, which `diagnoseOffLinkNextHop`
 * handles.
 */
export function findPathProblem(
  path: PathToPeer,
  here: UnderlayInfo | undefined,
  records: RecordMap,
): Problem | undefined {
  const { state, silence, nat, noTunnelReason, record, measuredMtu, mtu } = path
  if (path.probeSendError)
    return { code: 'probes-blocked', ...destinationOf(path), error: path.probeSendError }
  if ((state === 'silent' || path.lacksHandshake) && here && isEncrypted(path.current)) {
    const [ownPort = 0, port = 0] = [here, record].map(({ nat, wireguard }) =>
      nat && areSeparatedByNat(here, record) ? 0 : wireguard?.port,
    )
    return {
      code: 'encrypted-path-silent',
      ...destinationOf(path),
      silence: path.lacksHandshake ? 'dropped' : silence,
      port,
      ownPort,
      relay: relayNameOf(path, records),
      endpoints:
        path.current.kind === 'wireguard' ? path.current.endpoints.map(({ text }) => text) : [],
      ...(nat?.nat === 'here' && here.paths?.publicAddresses.length && { seenAt: nat.seenAt }),
    }
  }
  if (state === 'silent' && isOnLink(path)) {
    const port = noTunnelReason ? 0 : (record.tunnel?.port ?? 0)
    const why = {
      ...(noTunnelReason && { lack: noTunnelReason }),
      ...(here && noTunnelReason === 'mtu' && { mtu: smallestUplinkMtu(here, record) }),
    }
    return { code: 'path-silent', ...destinationOf(path), silence, port, ...why, ...nat }
  }
  if (measuredMtu === undefined || measuredMtu >= mtu) return undefined
  const isSetting = measuredMtu >= minimumMtuByFamily[path.family]
  return { code: 'path-mtu', ...destinationOf(path), measured: measuredMtu, mtu, isSetting }
}

/**
 * Returns the problem that makes an encrypted path to the node impossible. The same problem covers both IPv4 and IPv6.
 */
export function findEncryptionProblem(
  { encryptionRefusal: why, node, record: { name } }: PathToPeer,
  here: UnderlayInfo | undefined,
): Problem | undefined {
  if (why !== 'no-relay') return why && { code: 'encryption-refused', node, name, why }
  return { code: 'relay-missing', node, name, outside: here?.nat?.outside.text ?? '' }
}

export function describePathChange(path: PathToPeer, records: RecordMap): LogNote {
  const { mtu } = path
  const wrapped = encapsulationReasonOf(path)
  return {
    code: 'path-changed',
    ...destinationOf(path),
    endpoint: endpointOf(path)?.text ?? '',
    mtu,
    ...(wrapped && { wrapped }),
    ...(path.current?.kind === 'relay' && { relay: relayNameOf(path, records) }),
  }
}

/**
 * Detects whether either host is behind NAT, checking this host first. A host is behind NAT if the other host sees it
 * at an address that its record does not list.
 */
export function detectNat(
  hosts: Record<DetectedNat['nat'], UnderlayInfo | undefined>,
  seen: Record<DetectedNat['nat'], Address | undefined>,
): DetectedNat | undefined {
  // Seeing the remote host at an unlisted private address is no proof of NAT. The address may belong to another of its
  // interfaces.
  const isUncertain = !!seen.there && isPrivate(seen.there) && !hosts.there?.nat
  for (const nat of isUncertain ? (['here'] as const) : (['here', 'there'] as const)) {
    const host = hosts[nat]
    const seenAt = seen[nat]?.text
    if (host && seenAt && !tunnelEndpointsOf(host).some(({ text }) => text === seenAt))
      return { nat, seenAt }
  }
  return undefined
}

export function toPathView(
  path: PathToPeer,
  liveness: Liveness,
  config: CoreConfig,
  records: RecordMap,
): PathView | undefined {
  const { family, current, mtu, rttMs, answeredAt } = path
  const endpoint = endpointOf(path)
  if (!current || !endpoint) return undefined
  const untested = path.lacksHandshake ? undefined : whyUntested(path, liveness, config)
  return {
    family,
    kind: current.kind,
    endpoint,
    mtu,
    rttMs,
    untested,
    wrapped: encapsulationReasonOf(path),
    ...(current.kind === 'relay' && { relay: relayNameOf(path, records) }),
    state: untested ? 'untested' : path.isSilent ? 'silent' : 'works',
    answeredAtMs: answeredAt === undefined ? 0 : Math.round(answeredAt + config.wallOffsetMs),
  }
}

function whyUntested(
  { record, subnet, state }: PathToPeer,
  liveness: Liveness,
  { bridge }: CoreConfig,
): PathView['untested'] {
  if (!bridge || !record.paths?.probePort || !subnet) return 'no-gateway'
  if (isAgentOrHostDown(liveness)) return 'agent-down'
  return state === 'untested' ? 'not-yet' : undefined
}

function encapsulationReasonOf({
  current,
  tunnelReason,
}: PathToPeer): EncapsulationReason | undefined {
  if (isEncrypted(current)) return 'encrypted'
  return current?.kind === 'vxlan' ? tunnelReason : undefined
}

const relayNameOf = ({ current }: PathToPeer, records: RecordMap): string =>
  current?.kind === 'relay' ? records.nameOf(current.relay) : ''

const natFromRecords = (here: UnderlayInfo | undefined, there: UnderlayInfo): DetectedNat => ({
  nat: here?.nat ? 'here' : 'there',
  seenAt: (here?.nat ?? there.nat)?.outside.text ?? '',
})

const isOnLink = ({ current, tunnelReason }: PathToPeer): boolean =>
  current?.kind === 'direct' || tunnelReason === 'direct-silent'

const endpointOf = ({ current }: PathToPeer): Address | undefined =>
  current?.kind === 'direct' ? current.nextHop : current?.far

const destinationOf = ({ node, record, subnet }: PathToPeer) => ({
  node,
  name: record.name,
  prefix: subnet?.text ?? '',
})
