/** Parses lists and ports in container label values, tolerating the different ways in which people write them. */

export type Protocol = 'tcp' | 'udp' | 'sctp'

export interface PortRange {
  readonly kind: 'range'
  readonly protocol: Protocol
  readonly first: number
  readonly last: number
}

/**
 * Splits a label value into entries. Quotes and list brackets are ignored, so `["web", "db"]` is the same as `web,db`.
 */
export const splitLabelValue = (value: string): string[] =>
  value
    .replace(/^\s*\[\s*(?=["'])|(?<=["'])\s*\]\s*$|["'“”‘’]/g, '')
    .replace(/\s+/g, ' ')
    .replace(/ ?\/ ?/g, '/')
    .replace(/ ?(?<!:):(?!:) ?/g, ':')
    .replace(/(?<=\d) ?[-–] ?(?=\d)/g, '-')
    .split(/[ ,;]/)
    .filter((entry) => entry !== '')

export const isPortOrPortRange = (entry: string): boolean => /^\d+(-\d+)?(\/[a-z]+)?$/i.test(entry)

/**
 * Splits `host:port`. An IPv6 address with a port must be written as `[fd00::1]:80`, or with a prefix length as
 * `fd00::/64:80`.
 */
export function splitHostAndPort(entry: string): readonly [host: string, port: string | undefined] {
  const [, host = entry, port] =
    /^\[(.+)\](?::(.*))?$/.exec(entry) ??
    /^([^:]*):([^:]*)$/.exec(entry) ??
    /^(.+\/\d+):(.*)$/.exec(entry) ??
    []
  return [host, port]
}

/** Parses a port or port range. Returns an error message if it is invalid. */
export function parsePortRange(text: string): PortRange | string {
  const [, from, to = from, protocol = 'tcp'] =
    /^(\d+)(?:-(\d+))?(?:\/(tcp|udp|sctp))?$/.exec(text.toLowerCase()) ?? []
  const first = Number(from)
  const last = Number(to)
  if (from === undefined) return 'write a port such as 5432, 53/udp or 8000-8100'
  if (first < 1 || last > 65_535) return 'ports go from 1 to 65535'
  if (first > last) return 'write the lower port first'
  return { kind: 'range', protocol: protocol as Protocol, first, last }
}

export const formatPortRange = ({ first, last }: Pick<PortRange, 'first' | 'last'>): string =>
  first === last ? `${first}` : `${first}-${last}`

export const formatPortWithProtocol = (port: PortRange): string =>
  `${formatPortRange(port)}/${port.protocol}`
