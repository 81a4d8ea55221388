/** The label that lists the networks which a Compose file gives a container. Names and policy follow it. */

import { memoized } from '../step/memoized.ts'
import { clusterDomain } from './dns-names.ts'
import type { Workload } from './workload.ts'

export const networksLabelKey = 'starling.networks'

/** The parent of the alias by which `starling compose` proves that a container's label is not the image's. */
export const localAliasDomain = `here.${clusterDomain}`

/** The first search domain of the containers that version 0.5.0 has created. A program may have read it for good. */
export const formerSearchDomain = `anywhere.${localAliasDomain}`

/** The label's value, which is JSON. */
export interface NetworkDeclaration {
  /** In the order in which Docker would search them for a name. */
  readonly networks: readonly DeclaredNetwork[]
  readonly hostname?: string | undefined
  /** Names that only this container resolves. */
  readonly links?: readonly (readonly [alias: string, target: string])[] | undefined
  /** True for a service of a stack file. */
  readonly isInStack?: true | undefined
  /** True if the service's names lead to the container only while it is ready. */
  readonly isBalanced?: true | undefined
  /** True if the container has resolvers of its own for outside names. */
  readonly hasOwnDns?: true | undefined
  /** The container's own DNS servers. Set only if our resolver can forward to them from the host. */
  readonly forwardTo?: readonly string[] | undefined
  /** The container's search domains. */
  readonly search?: readonly string[] | undefined
  /** True if a gateway priority keeps the default route on another network. Compose recreates a container that lacks it. */
  readonly hasGatewayPriority?: true | undefined
  /** The names of other projects' containers on its host, for which Docker gives this container no answer. */
  readonly maskedNames?: readonly string[] | undefined
  /** The container's MAC address on starling's network, if that is fixed. */
  readonly macAddress?: string | undefined
  /** The same, in a label that version 0.4.0 has written. A container's labels cannot be converted. */
  readonly mac?: string | undefined
  /** Differs for each host and image. A label counts as inherited if the image has the same value. */
  readonly salt?: string | undefined
}

export interface DeclaredNetwork {
  /** Docker's name for the network, such as `shop_default`. It means the same network on all hosts. */
  readonly name: string
  readonly aliases: readonly string[]
  readonly isInternal?: true | undefined
  /** True if the containers of one host call each other at the addresses that Docker has given them. */
  readonly isFixed?: true | undefined
  /** True if the network does not span hosts, so that only Docker connects its containers. */
  readonly isLocal?: true | undefined
}

/** Reads only the operator's label, never the image's. */
export const declarationOf = memoized(({ labels = [] }: Workload) => {
  const [, text] = labels.find(([key]) => key === networksLabelKey) ?? []
  return readDeclaration(text)
})

/** A label that cannot be read declares no networks, which confines its container. */
export const readDeclaration = (text: string | undefined): NetworkDeclaration | undefined =>
  text === undefined ? undefined : (parseDeclaration(text) ?? { networks: [] })

export const fixedMacOf = (declaration: NetworkDeclaration | undefined): string | undefined =>
  declaration?.macAddress ?? declaration?.mac

export const spanningNetworksOf = ({ networks }: NetworkDeclaration): DeclaredNetwork[] =>
  networks.filter(({ isLocal }) => !isLocal)

export const isInternalOnly = ({ networks }: NetworkDeclaration): boolean =>
  networks.every(({ isInternal }) => isInternal)

/** True if the container must not leave through starling's network. A local network may still lead outside. */
export const isConfined = (declaration: NetworkDeclaration): boolean =>
  spanningNetworksOf(declaration).every(({ isInternal }) => isInternal)

/** A project's containers without the label count as being on this network. */
export const defaultNetworkOf = (project: string): string => `${project}_default`

export const encodeWord = (text: string): string => encodeURIComponent(text.toWellFormed())

/** The word under which a node publishes a container's name on a network. */
export const nameWord = ({ network, name }: Record<'network' | 'name', string>): string =>
  `${encodeWord(network)}/${encodeWord(name.toLowerCase())}`

/** Returns undefined if the text is malformed. */
export function parseDeclaration(text: string): NetworkDeclaration | undefined {
  try {
    const declaration: NetworkDeclaration = JSON.parse(text)
    const { networks, hostname = '', links = [], salt = '', maskedNames = [] } = declaration
    const isValid =
      areStrings([hostname, salt, fixedMacOf(declaration) ?? '']) &&
      [maskedNames, declaration.forwardTo ?? [], declaration.search ?? []].every(areStrings) &&
      networks.every(({ name, aliases }) => areStrings([name]) && areStrings(aliases)) &&
      links.every((link) => areStrings(link) && link.length === 2)
    return isValid ? declaration : undefined
  } catch {
    return undefined
  }
}

const areStrings = (values: readonly unknown[]): boolean =>
  values.every((value) => typeof value === 'string' && value.isWellFormed())
