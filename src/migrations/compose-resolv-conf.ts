/** Converts a resolv.conf that 0.5.0 has mounted in a Compose container. Its agent reordered the search domains. */

import { formerSearchDomain, localAliasDomain } from '../core/addresses/declared-networks.ts'
import { markSearchDomain } from '../core/addresses/dns-names.ts'

/**
 * Returns undefined for any other file. The domain that only we answer stays, because the file has no `ndots:0`. Without
 * a `nameserver`, the container goes on asking through Docker.
 */
export function migrateResolvConf(text: string, nameserver = '127.0.0.11'): string | undefined {
  const [line = '', ...domains] =
    /^search .*/.exec(text)?.flatMap((each) => [each, ...each.split(' ').slice(1)]) ?? []
  const others = domains.filter((each) => !each.endsWith(`.${localAliasDomain}`))
  if (domains.length - others.length < 2) return undefined
  const search = ['search', formerSearchDomain, ...others.map(markSearchDomain)].join(' ')
  return (
    search +
    text.slice(line.length).replace(/^nameserver 127\.0\.0\.11$/m, `nameserver ${nameserver}`)
  )
}
