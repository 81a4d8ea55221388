/**
 * The two search domains of a member.
 *
 * Docker answers `NAME.VIEW.here.starling.internal` from aliases, and so finds the containers of this host without the
 * agent. Only the agent answers `NAME.anywhere.here.starling.internal`. Members with the same networks and links have
 * the same view.
 */

import type { NetworkDeclaration } from '../../../core/addresses/declared-networks.ts'
import { clusterDomain } from '../../../core/addresses/dns-names.ts'
import { fnv1a } from '../../../core/text/fnv1a.ts'

const parent = `here.${clusterDomain}`
export const agentDomain = `anywhere.${parent}`

export function localDomainOf(
  project: string,
  { networks, links = [] }: NetworkDeclaration,
): string {
  const view = [
    project,
    ...networks.map(({ name }) => name),
    ...links.map((link) => link.join('=')),
  ]
  return `${(fnv1a(view.join(' ')) >>> 0).toString(16).padStart(8, '0')}.${parent}`
}

const domainPattern = `(?:anywhere|[0-9a-f]{8})\\.${parent.replaceAll('.', '\\.')}`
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
