/** Converts a resolv.conf that 0.5.0 has mounted in a Compose container. Its agent reordered the search domains. */

import {
  formerSearchDomain,
  localAliasDomain,
  networksLabelKey,
  readDeclaration,
} from '../core/addresses/declared-networks.ts'
import { markSearchDomain } from '../core/addresses/dns-names.ts'
import { gatewayOf } from '../core/ip/pool.ts'
import type { Prefix } from '../core/ip/prefix.ts'

interface StoredContainer {
  readonly project: string
  readonly service: string
  readonly labels: readonly string[]
}

/** The result is undefined for any other file. The domain that only we answer stays, because the file has no `ndots:0`. */
export const resolvConfMigration =
  (containers: readonly StoredContainer[], subnet: Prefix | undefined) =>
  (name: string, text: string): string | undefined => {
    const [line = ''] = /^search .*/.exec(text) ?? []
    const domains = line.split(' ').slice(1)
    const others = domains.filter((each) => !each.endsWith(`.${localAliasDomain}`))
    if (domains.length - others.length < 2) return undefined
    const search = ['search', formerSearchDomain, ...others.map(markSearchDomain)].join(' ')
    const owner = containers.find((each) =>
      name.startsWith(`compose-${each.project}.${each.service}.`),
    )
    const rest = text.slice(line.length)
    if (!subnet || needsDocker(owner)) return search + rest
    return (
      search + rest.replace(/^nameserver 127\.0\.0\.11$/m, `nameserver ${gatewayOf(subnet).text}`)
    )
  }

/** The label does not name the container's own resolvers, nor say whether a local network is Swarm's. */
function needsDocker(container: StoredContainer | undefined): boolean {
  const label = container?.labels.find((each) => each.startsWith(`${networksLabelKey}=`))
  const declaration = readDeclaration(label?.slice(networksLabelKey.length + 1))
  return !declaration || declaration.hasOwnDns || declaration.networks.some((each) => each.isLocal)
}
