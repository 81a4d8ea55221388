/** Resolves a name for a member, as Docker would if all containers were on one host. */

import {
  type DeclaredNetwork,
  declarationOf,
  defaultNetworkOf,
  isInternalOnly,
} from '../../../core/addresses/declared-networks.ts'
import { type Address, includesAddress } from '../../../core/ip/address.ts'
import type { DeclaredNetworksView, MemberNameQuery, ServicesView } from '../../offers.ts'
import type { Directory } from './directory.ts'
import { closingDomain, withoutSearchDomain } from './search-domains.ts'

export interface NameSources {
  readonly directory: Directory
  isSuperseded(address: Address): boolean
  readonly services: Pick<ServicesView, 'answerFor'> | undefined
  /** The services of the client's file, wherever and whether they run. */
  readonly siblings: readonly string[]
}

export function resolveForMember(
  query: MemberNameQuery,
  sources: NameSources,
): ReturnType<DeclaredNetworksView['resolve']> {
  const { client, docker, turn } = query
  const name = withoutSearchDomain(query.name)
  const found =
    searchNetworks({ ...query, name }, sources) ??
    (name.startsWith('tasks.')
      ? searchNetworks(
          { ...query, name: name.slice('tasks.'.length) },
          { ...sources, services: undefined },
        )
      : undefined)
  if (found) return found.length > 0 ? found : 'missing'
  // A service keeps its address while it has no containers, so that a proxy can start.
  const service = sources.services?.answerFor(`${name}.${client.naming?.project}`, turn)
  if (service?.addresses.length && !service.takesPrecedence) return service.addresses
  const container = docker?.containerAt(client.address.text)
  const onNetworksAddedByHand = container?.resolve(name) ?? []
  if (onNetworksAddedByHand.length > 0) return onNetworksAddedByHand
  // The search would go on to a namesake on the LAN.
  if (sources.siblings.some((each) => each.toLowerCase() === name)) return 'missing'
  return container?.hasNeighbour(name) && isLastChanceBeforeDocker(query, name)
    ? 'missing'
    : undefined
}

/** True if the client would next ask for the plain name, which Docker answers with any container of this host. */
function isLastChanceBeforeDocker({ name: asked, client }: MemberNameQuery, name: string): boolean {
  const declaration = declarationOf(client.workload ?? {})
  if (!declaration || asked === name || declaration.maskedNames?.includes(name)) return false
  // After a refusal, glibc skips the remaining search domains.
  const isRefusedOutside = isInternalOnly(declaration) && !declaration.hasOwnDns
  return isRefusedOutside || asked.endsWith(closingDomain)
}

/** The first network that has the name answers. The result is empty if the name's hosts are down. */
function searchNetworks(
  query: MemberNameQuery,
  sources: NameSources,
): readonly Address[] | undefined {
  const { networks = [], links = [] } = declarationOf(query.client.workload ?? {}) ?? {}
  const followLinks = (name: string): string[] => {
    const targets = links.flatMap(([alias, target]) => (alias.toLowerCase() === name ? target : []))
    return targets.length > 0 ? targets : [name]
  }
  for (const network of networks) {
    // Docker also answers NAME.NETWORK, and its reverse lookups return NAME.starling.
    const suffix = [`.${network.name.toLowerCase()}`, '.starling'].find((each) =>
      query.name.endsWith(each),
    )
    const written = suffix ? [query.name, query.name.slice(0, -suffix.length)] : [query.name]
    for (const name of written.flatMap(followLinks)) {
      const found = searchNetwork(network, { ...query, name: name.toLowerCase() }, sources)
      if (found) return found
    }
  }
  return undefined
}

function searchNetwork(
  { name: network, isLocal, isFixed }: DeclaredNetwork,
  { name, client, docker, turn }: MemberNameQuery,
  { directory, services, isSuperseded }: NameSources,
): readonly Address[] | undefined {
  const ofDocker = docker?.containerAt(client.address.text)?.resolve(name, network) ?? []
  if (isLocal) return ofDocker.length > 0 ? ofDocker : undefined
  const { project = '' } = client.workload ?? {}
  const nonMembers =
    network === defaultNetworkOf(project) ? directory.nonMembersNamed({ project, name }, turn) : []
  const holders = [
    ...directory.membersNamed({ network, name }, turn),
    ...nonMembers.map((address) => ({ project, addresses: [address] })),
  ]
  const service = holders[0] && services?.answerFor(`${name}.${holders[0].project}`, turn)
  if (service?.addresses.length) return service.addresses
  if (ofDocker.length + holders.length === 0) return undefined
  // Docker may have the network too. A container that is on both must be in the answer only once.
  const holderAt = (address: Address) => {
    const leased = docker?.containerAt(address.text)?.leased
    return leased && holders.find(({ addresses }) => includesAddress(addresses, leased))
  }
  const local = isFixed ? ofDocker : ofDocker.filter((address) => !holderAt(address))
  const answered = local.map(holderAt)
  const all = [
    ...local,
    ...holders.flatMap((each) => (answered.includes(each) ? [] : each.addresses)),
  ]
  return all.filter(
    (address) => !isSuperseded(docker?.containerAt(address.text)?.leased ?? address),
  )
}
