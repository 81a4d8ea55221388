/**
 * The search domains of a member.
 *
 * Docker answers `NAME.NETWORK.here.starling.internal` from aliases, and so finds the containers of this host without
 * the agent. Only the agent answers `NAME.anywhere.here.starling.internal`. After the host's own domains,
 * `NAME.last.here.starling.internal` lets the agent end a search that Docker would answer with a stranger.
 */

import {
  declarationOf,
  localAliasDomain,
  type NetworkDeclaration,
} from '../../../core/addresses/declared-networks.ts'
import type { Workload } from '../../../core/addresses/workload.ts'
import { fnv1a } from '../../../core/text/fnv1a.ts'

export const agentDomain = `anywhere.${localAliasDomain}`
export const closingDomain = `last.${localAliasDomain}`

export const localDomainOf = (project: string, network: string): string =>
  `${(fnv1a(`${project} ${network}`) >>> 0).toString(16).padStart(8, '0')}.${localAliasDomain}`

/** Returns the names that Docker answers with this container for everyone on starling's network, but for generated ones. */
export function namesInDocker(workload: Workload): string[] {
  const { name, aliases = [], project } = workload
  const declaration = declarationOf(workload)
  return [name, ...(declaration ? [declaration.hostname] : aliases)].flatMap((each) =>
    each && isChosenName(each, project) ? each : [],
  )
}

export const isChosenName = (name: string, project: string | undefined): boolean =>
  /^[\w.-]+$/.test(name) && !['-', '_'].some((mark) => name.startsWith(`${project}${mark}`))

/** A resolver asks for a name with a dot as it is, and so reaches Docker before the agent. */
export const precedesSearchDomains = (name: string): boolean => name.includes('.')

/** True if Docker answers `name` with a stranger to the client. Only a member that is younger than the name masks it. */
export function isMisled(
  name: string,
  { client, holder }: Record<'client' | 'holder', NetworkDeclaration | undefined>,
): boolean {
  const sharesNetwork = client?.networks.some((one) =>
    holder?.networks.some((other) => other.name === one.name),
  )
  return !sharesNetwork && !client?.maskedNames?.includes(name)
}

const domainPattern = `(?:anywhere|last|[0-9a-f]{8})\\.${localAliasDomain.replaceAll('.', '\\.')}`
const suffixPattern = new RegExp(`\\.${domainPattern}$`)
const searchLinePattern = new RegExp(`^search (${domainPattern}) (${domainPattern})`)

export const withoutSearchDomain = (name: string): string => name.replace(suffixPattern, '')

export type SearchOrder = 'agent-first' | 'local-first'

/** Returns the new beginning of a resolv.conf, which has the length of the old one, or undefined if it needs none. */
export function reorderSearchLine(text: string, order: SearchOrder): string | undefined {
  const [, first, second] = searchLinePattern.exec(text) ?? []
  const present = first === agentDomain ? 'agent-first' : 'local-first'
  return first && present !== order ? `search ${second} ${first}` : undefined
}
