/** Reads the resolvers and search domains of a resolv.conf as the C library does. */

export const resolvConfPath = '/etc/resolv.conf'

export interface ResolvConf {
  /** As written, so they may be no addresses. */
  readonly nameservers: readonly string[]
  readonly search: readonly string[]
}

export function parseResolvConf(text: string): ResolvConf {
  const lines = text.split('\n').map((line) => line.match(/^[^#;]*/)?.[0].match(/\S+/g) ?? [])
  const [, ...search] = lines.findLast(([key]) => key === 'search' || key === 'domain') ?? []
  return {
    nameservers: lines.flatMap(([key, value]) => (key === 'nameserver' && value ? value : [])),
    // systemd-resolved writes a single dot for none.
    search: search.filter((name) => name !== '.'),
  }
}
