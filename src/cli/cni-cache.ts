/** Reads libcni's result cache, to find the addresses that containers have been given through CNI. */

import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseInterfaceAddress } from '../core/ip/prefix.ts'
import { errorCodeOf } from '../ports/errors.ts'
import { type JsonObject, objectOrEmpty, parseObjectOrEmpty } from '../wire/files/foreign-json.ts'
import { decodeText } from '../wire/files/text.ts'
import type { LeaseInfo } from '../wire/proto/starling.ts'

export type CachedCniLease = Pick<LeaseInfo, 'address' | 'door' | 'network' | 'id' | 'interface'>

/**
 * Reads containers' addresses from libcni's result cache in `directory`. Files that are not CNI results are skipped.
 * Returns an error message if the directory or any file in it is unreadable.
 */
export async function readLeasesFromCniCache(
  directory: string,
): Promise<readonly CachedCniLease[] | string> {
  try {
    const entries = await readdir(directory, { withFileTypes: true })
    const files = entries.filter((entry) => !entry.isDirectory())
    const found: CachedCniLease[] = []
    for (const { name } of files) {
      found.push(
        ...leasesFromCacheEntry(
          parseObjectOrEmpty(decodeText(await readFile(join(directory, name)))),
        ),
      )
    }
    return found
  } catch (thrown) {
    return `cannot read ${directory} (${errorCodeOf(thrown)}): name the cache of the CNI runtime with --from, an empty directory if nothing runs`
  }
}

function leasesFromCacheEntry(cached: JsonObject): CachedCniLease[] {
  const { containerId: id, ifName, networkName: network, result } = cached
  if (typeof id !== 'string' || typeof ifName !== 'string' || typeof network !== 'string') return []
  return addressesFromCniResult(objectOrEmpty(result)).map((address) => ({
    address,
    door: 'cni',
    network,
    id,
    interface: ifName,
  }))
}

/** Extracts the addresses from a CNI result of any version: either the `ips` list, or `ip4` and `ip6`. */
function addressesFromCniResult({ ips, ip4, ip6 }: JsonObject): string[] {
  const texts = [
    ...(Array.isArray(ips) ? ips.map((each) => objectOrEmpty(each).address) : []),
    objectOrEmpty(ip4).ip,
    objectOrEmpty(ip6).ip,
  ]
  return texts.flatMap((text) =>
    typeof text === 'string' ? (parseInterfaceAddress(text)?.address.text ?? []) : [],
  )
}
