/**
 * Builds the first of two writes that isolate a running container.
 *
 * A transaction is not atomic for a packet in flight, which runs the old rules against the new sets. If one transaction
 * both admitted a container's callers and isolated it, such a packet would miss the former and be dropped by the latter.
 */

import {
  families,
  type NftSetElements,
  type NftTableContents,
  type NftTableObjects,
} from '../../../../core/kernel/tables/table.ts'
import { isolationSetName, policyDirections } from './connection-rules.ts'

/**
 * Returns `table` without isolating the containers that are open `inKernel`, or undefined if it isolates none of those.
 * The result opens nothing that the kernel keeps closed.
 */
export function postponeIsolation(
  table: NftTableContents,
  inKernel: NftSetElements,
): NftTableContents | undefined {
  const open = openAddressesBySet(inKernel)
  const isOpen = (set: string, address: string) => open.get(set)?.has(address) === true
  const isolatesAny = ({ sets }: NftTableObjects) =>
    sets.some(({ name, elements }) => elements.some((address) => isOpen(name, address)))
  const { parts = [] } = table
  if (!parts.some(isolatesAny)) return undefined
  return {
    ...table,
    parts: parts.map((part) => ({
      ...part,
      sets: part.sets.map((set) => ({
        ...set,
        elements: set.elements.filter((address) => !isOpen(set.name, address)),
      })),
    })),
  }
}

/** Returns the leased addresses that each isolation set lacks. A set that is not listed counts as complete. */
function openAddressesBySet(inKernel: NftSetElements): Map<string, Set<string>> {
  const open = new Map<string, Set<string>>()
  for (const family of families) {
    const leased = [...(inKernel.get(`leased${family}`) ?? [])]
    for (const name of policyDirections.map((direction) => isolationSetName(direction, family))) {
      const listed = inKernel.get(name)
      if (!listed) continue
      // nft lists the word `counter` after each address.
      const isolated = new Set([...listed].map((element) => element.split(' ')[0]))
      open.set(name, new Set(leased.filter((address) => !isolated.has(address))))
    }
  }
  return open
}
