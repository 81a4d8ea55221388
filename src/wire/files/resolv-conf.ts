/** Reads the resolvers, search domains and options of a resolv.conf as the C library does. */

export const resolvConfPath = '/etc/resolv.conf'

export interface ResolvConf {
  /** The `nameserver` values, which are not validated. */
  readonly nameservers: readonly string[]
  readonly search: readonly string[]
  readonly options: readonly string[]
}

export interface ResolverOptions {
  /** `use-vc`: every query goes over TCP. */
  readonly isTcpOnly?: boolean
  /** `timeout:N`: how long to wait for a server before trying the next. */
  readonly timeoutMs?: number
}

const timeoutSecondsMax = 30

export function parseResolvConf(text: string): ResolvConf {
  const lines = text.split('\n').map((line) => line.match(/^[^#;]*/)?.[0].match(/\S+/g) ?? [])
  const [, ...search] = lines.findLast(([key]) => key === 'search' || key === 'domain') ?? []
  return {
    nameservers: lines.flatMap(([key, value]) => (key === 'nameserver' && value ? value : [])),
    // Drop the `.` placeholder, which systemd-resolved writes if there are no search domains.
    search: search.filter((name) => name !== '.'),
    options: lines.flatMap(([key, ...words]) => (key === 'options' ? words : [])),
  }
}

export function parseResolverOptions(words: readonly string[]): ResolverOptions {
  const timeout = words.findLast((word) => word.startsWith('timeout:'))?.slice('timeout:'.length)
  // Like glibc, treat a timeout that is 0 or not a number as one second.
  const seconds = Math.max(1, Number.parseInt(timeout ?? '', 10) || 0)
  return {
    ...(words.includes('use-vc') && { isTcpOnly: true }),
    ...(timeout !== undefined && { timeoutMs: 1_000 * Math.min(seconds, timeoutSecondsMax) }),
  }
}
