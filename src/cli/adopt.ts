/** Reads which addresses CNI runtimes have requested, from libcni's cache. */

import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { parseInterface } from '../core/ip/prefix.ts'
import { codeOf } from '../ports/thrown.ts'
import { type JsonObject, objectIn, objectOf } from '../wire/files/foreign-json.ts'
import { writtenText } from '../wire/files/text.ts'
import type { LeaseMessage } from '../wire/proto/starling.ts'

export type Found = Pick<LeaseMessage, 'address' | 'door' | 'network' | 'id' | 'interface'>

/**
 * Returns the cached leases, or an error message if the directory or any file in it is unreadable. Files that are not
 * CNI results are skipped.
 */
export async function readCniResults(directory: string): Promise<readonly Found[] | string> {
  try {
    const entries = await readdir(directory, { withFileTypes: true })
    const files = entries.filter((entry) => !entry.isDirectory())
    const found: Found[] = []
    for (const { name } of files) {
      found.push(...leasesOf(objectIn(writtenText(await readFile(join(directory, name))))))
    }
    return found
  } catch (thrown) {
    return `cannot read ${directory} (${codeOf(thrown)}): name the cache of the CNI runtime with --from, an empty directory if nothing runs`
  }
}

function leasesOf(cached: JsonObject): Found[] {
  const { containerId: id, ifName, networkName: network, result } = cached
  if (typeof id !== 'string' || typeof ifName !== 'string' || typeof network !== 'string') return []
  return addressesOf(objectOf(result)).map((address) => ({
    address,
    door: 'cni',
    network,
    id,
    interface: ifName,
  }))
}

/** Extracts the addresses from a CNI result of any version: either the `ips` list, or `ip4` and `ip6`. */
function addressesOf({ ips, ip4, ip6 }: JsonObject): string[] {
  const texts = [
    ...(Array.isArray(ips) ? ips.map((each) => objectOf(each).address) : []),
    objectOf(ip4).ip,
    objectOf(ip6).ip,
  ]
  return texts.flatMap((text) =>
    typeof text === 'string' ? (parseInterface(text)?.address.text ?? []) : [],
  )
}
