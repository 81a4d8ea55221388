/** Finds out whether the containers that read the shared labels can reach the containers that have them. */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { parseAddress } from '../../../core/ip/address.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import { isUnderPrefix, type Reader, type Refusal, type SharedContainer } from './list.ts'

/** A running container of this host that mounts the socket or its directory. */
export interface LocalReader {
  readonly name: string
  readonly image: string
  readonly mount: 'directory' | 'socket'
  /** `container`: it shares the network of another container. */
  readonly network: 'host' | 'container' | 'own'
  readonly addresses: readonly string[]
}

/** Returns nothing if the container has no address in the cluster. */
export function describeReader(
  local: LocalReader,
  prefixes: readonly string[],
  base: Base,
): Reader[] {
  // A host's Traefik need not reach what only its Prometheus scrapes. Their names are all that tells them apart.
  const named = prefixes.filter((prefix) =>
    `${local.name} ${local.image}`.toLowerCase().includes(prefix.replace(/[\W_].*/, '')),
  )
  const place = locate(local, base)
  return place ? (named.length > 0 ? named : prefixes).map((prefix) => ({ ...place, prefix })) : []
}

function locate(
  { name, network, addresses }: LocalReader,
  base: Base,
): Omit<Reader, 'prefix'> | undefined {
  const ipam = base.ipam.view()
  if (network === 'host') {
    const address = ipam.subnets[0]?.gateway
    const host = base.own.uplink.nextHops.find(({ family }) => family === address?.family)
    return address && host && { address, name: host.text }
  }
  const address = addresses.flatMap((text) => parseAddress(text) ?? []).find(ipam.at)
  return address && { address, name }
}

export const findMistakes = (readers: readonly LocalReader[], base: Base): Problem[] =>
  readers.flatMap((reader): Problem[] => {
    const problem = { code: 'labels-reader-wrong', container: reader.name } as const
    if (reader.network === 'own' && !locate(reader, base))
      return [{ ...problem, mistake: 'network' }]
    return reader.mount === 'socket' ? [{ ...problem, mistake: 'mount' }] : []
  })

/** A container of this host refuses the readers of a prefix if it admits none of them, on any port. */
export function findRefusals(
  { name, addresses, labels }: SharedContainer,
  readersByPrefix: ReadonlyMap<string, readonly Reader[]>,
  { featureViews: { admittedPorts }, ipam }: Base,
): Refusal[] {
  const isAdmitted = ({ address: peer, name: caller }: Reader): boolean => {
    const server = addresses.find(({ family }) => family === peer.family)
    const isOwnHost = ipam.view().subnets.some(({ gateway }) => gateway.text === peer.text)
    if (!server || !admittedPorts || isOwnHost || server.text === peer.text) return true
    return admittedPorts({ server, peer, node: parseAddress(caller) }).length > 0
  }
  const wants = (prefix: string): boolean =>
    labels.some((label) => isUnderPrefix(label, prefix)) &&
    !labels.some((label) => label.join('=').toLowerCase() === `${prefix}.enable=false`)
  return [...readersByPrefix]
    .filter(([prefix, readers]) => wants(prefix) && !readers.some(isAdmitted))
    .flatMap(([, readers]) => readers.slice(0, namedReadersMax))
    .map((reader) => ({ container: name, reader }))
}

/** Keeps the list short if each of many hosts has a proxy. */
const namedReadersMax = 3

/** Makes one problem for each reader's name. */
export const describeRefusals = (refusals: readonly Refusal[]): Problem[] =>
  Array.from(
    Map.groupBy(refusals, ({ reader }) => reader.name),
    ([reader, all]) => ({
      code: 'labels-reader-refused',
      containers: [...new Set(all.map(({ container }) => container))].sort(),
      reader,
    }),
  )
