/** Implements `starling ip`, which lists, grants and releases containers' addresses. */

import { parseAddress } from '../core/ip/address.ts'
import { formatLeaseNames, truncateToSeconds } from '../messages/status/format.ts'
import type { LeaseInfo } from '../wire/proto/starling.ts'
import { readLeasesFromCniCache } from './cni-cache.ts'
import { formatTable, type TableColumn } from './layout.ts'
import { formatSubnetUsage } from './lease-text.ts'
import { type CommonOptions, callAndPrint, printableMessageOf, reportFailure } from './session.ts'

export interface AllocateLeaseOptions extends CommonOptions {
  readonly address?: readonly string[]
  readonly name?: string
}

export interface AdoptCniLeasesOptions extends CommonOptions {
  readonly from: string
}

export const listLeases = (options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Leases', {}, ({ leases, subnets }) => {
    const areAllCurrent = leases.every(({ standing }) => standing === 'current')
    const shown = areAllCurrent ? columns : [...columns, standingColumn]
    const lines = leases.length === 0 ? ['nobody holds an address'] : formatTable(leases, shown)
    return [...lines, '', ...subnets.map(formatSubnetUsage)].join('\n').trimEnd()
  })

export async function allocateLease(id: string, options: AllocateLeaseOptions): Promise<number> {
  const addresses = options.address ?? []
  const wrong = addresses.find((text) => !parseAddress(text))
  if (wrong !== undefined)
    return reportFailure(options, 'usage', `${JSON.stringify(wrong)} is not an IP address`)
  const request = { id, name: options.name ?? '', addresses, families: [] }
  return callAndPrint(options, 'AllocateLease', request, ({ leases }) =>
    leases.map(({ address }) => address).join('\n'),
  )
}

export function releaseLease(addressOrId: string, options: CommonOptions): Promise<number> {
  const request = parseAddress(addressOrId)
    ? { id: '', address: addressOrId }
    : { id: addressOrId, address: '' }
  return callAndPrint(options, 'ReleaseLease', request, printableMessageOf)
}

/** Reads the CNI results that container runtimes have cached, and tells the agent which addresses are in use. */
export async function adoptCniLeases(options: AdoptCniLeasesOptions): Promise<number> {
  const found = await readLeasesFromCniCache(options.from)
  if (typeof found === 'string') return reportFailure(options, 'unreadable', found)
  const leases = found.map((each) => ({ ...placeholderLeaseFields, ...each }))
  return callAndPrint(options, 'AdoptLeases', { leases }, printableMessageOf)
}

/**
 * Empty placeholders for the lease fields that a container runtime's cached CNI results do not provide. The
 * `AdoptLeases` call does not need these fields.
 */
const placeholderLeaseFields = {
  subnet: '',
  name: '',
  names: [],
  since: '',
  mac: '',
  standing: '',
  lostTo: '',
}

const columns: readonly TableColumn<LeaseInfo>[] = [
  { title: 'ADDRESS', text: ({ address }) => address },
  { title: 'DOOR', text: ({ door }) => door },
  { title: 'NETWORK', text: ({ network }) => network || '-', shorten: { to: 8, keep: 'start' } },
  { title: 'ID', text: ({ id }) => id, shorten: { to: 14, keep: 'start' } },
  { title: 'IF', text: ({ interface: link }) => link || '-' },
  {
    title: 'NAME',
    text: (lease) => formatLeaseNames(lease) || '-',
    shorten: { to: 10, keep: 'end' },
  },
  { title: 'SINCE', text: ({ since }) => truncateToSeconds(since) },
]

const standingColumn: TableColumn<LeaseInfo> = {
  title: 'STANDING',
  text: ({ standing, lostTo }) => (standing === 'lost' ? `lost to ${lostTo}` : standing),
  format: ({ standing }) => (standing === 'lost' ? 'red' : undefined),
}
