/** Finds out whether the containers that read the shared labels can reach the containers that have them. */

import type { Label } from '../../../core/addresses/workload.ts'
import type { Base } from '../../../core/agent/feature-state-machine.ts'
import { parseAddress } from '../../../core/ip/address.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { Borrower } from '../../offers.ts'
import { asksForReader, type Reader, type Refusal, type SharedContainer } from './list.ts'
import type { ConstrainedKeys } from './traefik-constraints.ts'

/** A running container of this host that mounts the socket or its directory, or that has selected labels. */
export interface DockerContainer {
  readonly name: string
  readonly image: string
  readonly labels: readonly Label[]
  readonly mount: 'directory' | 'socket' | undefined
  /** `container`: it shares the network of another container. */
  readonly network: 'host' | 'container' | 'own'
  readonly addresses: readonly string[]
  /** True if SELinux confines the container, and so denies it the socket. */
  readonly isConfined?: boolean
  /** Set for a Traefik that reads the socket. */
  readonly constrainedKeys?: ConstrainedKeys
}

/** Returns nothing if the container has no address in the cluster. */
export function describeReader(
  local: DockerContainer,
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
  { name, network, addresses }: DockerContainer,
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

export const findMistakes = (readers: readonly DockerContainer[], base: Base): Problem[] =>
  readers.flatMap((reader): Problem[] => {
    const problem = { code: 'labels-reader-wrong', container: reader.name } as const
    if (reader.network === 'own' && !locate(reader, base))
      return [{ ...problem, mistake: 'network' }]
    if (reader.isConfined) return [{ ...problem, mistake: 'selinux' }]
    return reader.mount === 'socket' ? [{ ...problem, mistake: 'mount' }] : []
  })

export function findUnattached(
  containers: readonly DockerContainer[],
  prefixes: readonly string[],
  base: Base,
  borrowers: readonly Borrower[],
): Problem[] {
  const isReachable = ({ workload, addresses }: Borrower, name: string) =>
    workload.name === name && addresses.length > 0
  const names = containers
    .filter(({ labels }) => prefixes.some((prefix) => asksForReader(labels, prefix)))
    .filter((each) =>
      each.network === 'container'
        ? !borrowers.some((one) => isReachable(one, each.name))
        : !locate(each, base),
    )
    .map(({ name }) => name)
  return names.length > 0 ? [{ code: 'labels-off-network', containers: names.sort() }] : []
}

/** A container of this host refuses the readers of a prefix if it admits none of them, on any port. */
export function findRefusals(
  { name, addresses, labels, borrows }: SharedContainer,
  readersByPrefix: ReadonlyMap<string, readonly Reader[]>,
  { featureViews: { admittedPorts }, ipam }: Base,
): Refusal[] {
  const isAdmitted = ({ address: peer, name: caller }: Reader): boolean => {
    const server = addresses.find(({ family }) => family === peer.family)
    const isOwnHost = ipam.view().subnets.some(({ gateway }) => gateway.text === peer.text)
    if (borrows === 'host' || !server || !admittedPorts || isOwnHost || server.text === peer.text)
      return true
    return admittedPorts({ server, peer, node: parseAddress(caller) }).length > 0
  }
  return [...readersByPrefix]
    .filter(([prefix, readers]) => asksForReader(labels, prefix) && !readers.some(isAdmitted))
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
