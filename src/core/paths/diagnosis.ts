/** Describes a path to the operator: its state, and why it carries no packets. */

import type { Liveness } from '../cluster/observations.ts'
import { isDown } from '../cluster/observations.ts'
import type { CoreConfig } from '../config.ts'
import type { Address } from '../ip/address.ts'
import type { Note } from '../note.ts'
import type { Problem } from '../problem.ts'
import type { Underlay } from './candidates.ts'
import { endpointsOf, mtuMin, uplinkMtu } from './candidates.ts'
import type { Nat, OffLink, PathView } from './findings.ts'
import type { Path } from './path.ts'

/** Explains a path that needs a tunnel and has none that works. */
export function offLinkOf(
  path: Path,
  here: Underlay | undefined,
): Omit<OffLink, 'nextHop'> | undefined {
  const { current, lack, state, nat, record } = path
  const port = here?.tunnel?.port ?? 0
  if (here && !current && lack === 'mtu') return { lack, port, mtu: uplinkMtu(here, record) }
  if (!current) return lack && { lack, port }
  if (state !== 'silent' || isOnLink(path)) return undefined
  return nat
    ? { lack: 'behind-nat', port, ...nat }
    : { lack: 'silent', port, silence: path.silence }
}

/** Returns the problems that `offLinkOf` does not cover. */
export function problemOf(path: Path): Problem | undefined {
  const { state, silence, nat, lack, record, measuredMtu, mtu } = path
  if (path.blockedBy) return { code: 'probes-blocked', ...subjectOf(path), error: path.blockedBy }
  if (state === 'silent' && isOnLink(path)) {
    const port = lack ? 0 : (record.tunnel?.port ?? 0)
    return { code: 'path-silent', ...subjectOf(path), silence, port, ...nat }
  }
  if (measuredMtu === undefined || measuredMtu >= mtu) return undefined
  const isSetting = measuredMtu >= mtuMin[path.family]
  return { code: 'path-mtu', ...subjectOf(path), measured: measuredMtu, mtu, isSetting }
}

export function changeNote(path: Path): Note {
  const { current, mtu, wrapReason } = path
  const why = current?.kind === 'vxlan' ? { wrapped: wrapReason } : {}
  return {
    code: 'path-changed',
    ...subjectOf(path),
    endpoint: endpointOf(path)?.text ?? '',
    mtu,
    ...why,
  }
}

/** Finds a host that connects from an address that its record does not have. This host comes first. */
export function natOf(
  hosts: Record<Nat['nat'], Underlay | undefined>,
  seen: Record<Nat['nat'], Address | undefined>,
): Nat | undefined {
  for (const nat of ['here', 'there'] as const) {
    const [host, seenAt] = [hosts[nat], seen[nat]?.text]
    if (host && seenAt && !endpointsOf(host).some(({ text }) => text === seenAt))
      return { nat, seenAt }
  }
  return undefined
}

export function pathView(path: Path, liveness: Liveness, config: CoreConfig): PathView | undefined {
  const { family, current, mtu, rttMs, answeredAt, wrapReason } = path
  const endpoint = endpointOf(path)
  if (!current || !endpoint) return undefined
  const untested = whyUntested(path, liveness, config)
  return {
    ...{ family, kind: current.kind, endpoint, mtu, rttMs, untested },
    wrapped: current.kind === 'vxlan' ? wrapReason : undefined,
    state: untested ? 'untested' : path.isSilent ? 'silent' : 'works',
    answeredAtMs: answeredAt === undefined ? 0 : Math.round(answeredAt + config.wallOffsetMs),
  }
}

function whyUntested(
  { record, subnet, state }: Path,
  liveness: Liveness,
  { bridge }: CoreConfig,
): PathView['untested'] {
  if (!record.paths) return 'older-agent'
  if (!bridge || !record.paths.probePort || !subnet) return 'no-gateway'
  if (isDown(liveness)) return 'agent-down'
  return state === 'untested' ? 'not-yet' : undefined
}

const isOnLink = ({ current, wrapReason }: Path): boolean =>
  current?.kind === 'direct' || wrapReason === 'direct-silent'

const endpointOf = ({ current }: Path): Address | undefined =>
  current?.kind === 'direct' ? current.nextHop : current?.far

const subjectOf = ({ node, record, subnet }: Path) => ({
  node,
  name: record.name,
  prefix: subnet?.text ?? '',
})
