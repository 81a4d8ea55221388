/** Implements `starling names`, and looks up containers by their DNS names. */

import type { NameLookupRequest, NameLookupResult } from '../../../cli/feature.ts'
import { formatTable, type TableColumn } from '../../../cli/layout.ts'
import { formatTableOrPlaceholder } from '../../../cli/lists.ts'
import { type CommonOptions, callAndPrint, mutatingCallTimeoutMs } from '../../../cli/session.ts'
import { formatShortList } from '../../../core/text/format-list.ts'
import type { NameInfo } from '../proto/starling.ts'

export const listNames = (options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Names', { name: '' }, ({ names: all }) =>
    formatTableOrPlaceholder(formatTable(all, nameColumns), 'no container has a name'),
  )

const nameColumns: readonly TableColumn<NameInfo>[] = [
  { title: 'NAME', text: (each) => each.name },
  { title: 'ADDRESSES', text: ({ addresses }) => addresses.join(' ') },
  { title: 'NODE', text: ({ nodeName }) => nodeName, shorten: { to: 12, keep: 'start' } },
]

export async function findContainer({
  agent,
  status: { dns },
  name: written,
  previousMiss,
}: NameLookupRequest): Promise<NameLookupResult | undefined> {
  const unknown = (message: string): NameLookupResult => ({ code: 'unknown-node', message })
  if (written.includes('/')) return undefined
  if (!dns)
    return (
      previousMiss ??
      unknown(
        `no node is named ${written}, and containers have names only with --dns: starling peers lists the nodes`,
      )
    )
  const full = written.toLowerCase().replace(/\.$/, '')
  const name = full.endsWith(`.${dns.domain}`) ? full.slice(0, -dns.domain.length - 1) : full
  const fetchNames = async (only: string) =>
    (await agent.call('Names', { name: only }, mutatingCallTimeoutMs)).names
  const [first, ...others] = (await fetchNames(name)).filter((each) => each.name === name)
  if (first && others.length === 0) return { addresses: first.addresses }
  if (first) {
    const replicas = [first, ...others].map(
      ({ addresses, nodeName }) => `${addresses[0]} on ${nodeName}`,
    )
    const message = `${replicas.length} containers are named ${name}, so give the address of one: ${formatShortList(replicas)}`
    return { code: 'ambiguous-name', message }
  }
  // The user may have typed a container's short name (`db`), so suggest the full names that include a project
  // (`db.shop`).
  const longer = new Set(
    (await fetchNames('')).map((each) => each.name).filter((each) => each.startsWith(`${name}.`)),
  )
  const fix =
    longer.size > 0
      ? `add the project, as in ${formatShortList([...longer])}`
      : 'starling peers and starling names list them'
  return unknown(`no node or container is named ${written}: ${fix}`)
}
