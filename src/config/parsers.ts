/** Parsers for the values of settings. Each returns the parsed value, or an error with a suggested fix. */

import { parseReservedRange, type ReservedRange } from '../core/addresses/reserved-range.ts'
import {
  type Address,
  type Family,
  isLoopback,
  isUnroutable,
  parseAddress,
} from '../core/ip/address.ts'
import { type Prefix, parseInterfaceAddress, parsePrefix } from '../core/ip/prefix.ts'
import { shortenNodeName } from '../core/records/node-name.ts'
import { parseSeedEndpoint } from '../wire/seed.ts'

/** A parse function, with default help strings for the settings that use it. */
export type SettingParser<T> = ((input: string) => ParseResult<T>) & SettingHelpText

export interface SettingHelpText {
  /** The value's placeholder in the help, such as `path`. */
  readonly value?: string
  /** A description of the valid values, including limits that depend on other settings. */
  readonly bounds?: string
}

const withHelpText = <T>(helpText: SettingHelpText, parse: SettingParser<T>): SettingParser<T> =>
  Object.assign(parse, helpText)

export type ParseResult<T> = { readonly value: T } | ParseError

export interface ParseError {
  readonly message: string
  readonly fix: string
}

export const integerParser = (min: number, max: number): SettingParser<number> =>
  withHelpText({ value: 'number', bounds: `${min} to ${max}` }, (written) => {
    const value = /^[0-9]{1,15}$/.test(written) ? Number(written) : Number.NaN
    if (value >= min && value <= max) return { value }
    return makeParseError(
      'is out of bounds or not a whole number',
      `write a number from ${min} to ${max}`,
    )
  })

/** Accepts whole milliseconds or a number with a unit: `600`, `250ms`, `30s`, `5m`, `12h`, `7d`. */
export const durationParser = (minMs: number, maxMs: number): SettingParser<number> =>
  withHelpText(
    { value: 'duration', bounds: `${formatExactDuration(minMs)} to ${formatExactDuration(maxMs)}` },
    (written) => {
      const [, amount, unit] = /^([0-9]{1,15})(ms|s|m|h|d)?$/.exec(written) ?? []
      if (amount === undefined) {
        return makeParseError(
          'is not a duration',
          'write milliseconds (600) or a unit: 250ms, 30s, 5m, 12h, 7d',
        )
      }
      const value = Number(amount) * msPerUnit[(unit ?? 'ms') as keyof typeof msPerUnit]
      if (value >= minMs && value <= maxMs) return { value }
      return makeParseError(
        'is out of bounds',
        `write ${formatExactDuration(minMs)} to ${formatExactDuration(maxMs)}`,
      )
    },
  )

/** Accepts one of `choices`, ignoring case. `choices` must be lower case. */
export function oneOf<const T extends string>(...choices: readonly T[]): SettingParser<T> {
  const bounds = `${choices.slice(0, -1).join(', ')} or ${choices.at(-1)}`
  return withHelpText({ value: choices.join('|'), bounds }, (written) => {
    const value = choices.find((word) => word === written.toLowerCase())
    return value === undefined
      ? makeParseError('is not known here', `write one of ${choices.join(', ')}`)
      : { value }
  })
}

/** Extends `parser` to accept a keyword such as `none` in any letter case. The word is returned in lower case. */
export const withKeyword =
  <const Keyword extends string, T>(
    keyword: Keyword,
    parser: SettingParser<T>,
  ): SettingParser<T | Keyword> =>
  (written) =>
    written.toLowerCase() === keyword ? { value: keyword } : parser(written)

/** Accepts `true` or `false` in any case, because Python and spreadsheets write `True` and `TRUE`. */
export const booleanParser: SettingParser<boolean> = (written) =>
  /^(true|false)$/i.test(written)
    ? { value: written.toLowerCase() === 'true' }
    : makeParseError('is neither true nor false', 'write true or false')

/** Accepts a string that matches `pattern`, and returns it unchanged. */
const patternParser =
  (pattern: RegExp, message: string, fix: string): SettingParser<string> =>
  (written) =>
    pattern.test(written) ? { value: written } : makeParseError(message, fix)

/** Accepts names that are safe in logs, tables and file names. */
export const simpleNameParser = (maxLength: number): SettingParser<string> =>
  patternParser(
    new RegExp(`^[A-Za-z0-9][A-Za-z0-9._-]{0,${maxLength - 1}}$`),
    'is not a usable name',
    `write 1 to ${maxLength} letters, digits, dots, dashes and underscores, a letter or digit first`,
  )

export const nodeNameParser: SettingParser<string> = (written) => {
  const result = simpleNameParser(253)(written)
  return 'value' in result ? { value: shortenNodeName(result.value) } : result
}

/** Accepts names that the kernel allows for interfaces. */
export const interfaceNameParser: SettingParser<string> = patternParser(
  /^(?!\.{1,2}$)[^\s/:]{1,15}$/,
  'is not a valid interface name',
  'write 1 to 15 characters without spaces, slashes and colons',
)

export const absolutePathParser = (maxBytes: number): SettingParser<string> =>
  withHelpText({ value: 'path', bounds: 'absolute path' }, (written) => {
    if (!written.startsWith('/'))
      return makeParseError('is not absolute', 'write a path that starts with /')
    if (written.includes('\0')) return makeParseError('contains a NUL byte', 'remove it')
    const bytes = Buffer.byteLength(written)
    if (bytes <= maxBytes) return { value: written }
    return makeParseError(`has ${bytes} bytes`, `write a path of at most ${maxBytes} bytes`)
  })

/** Accepts an operator's key as printed by `starling admin init`. */
export const operatorKeyParser: SettingParser<string> = patternParser(
  /^starling-operator:[A-Za-z0-9_-]{43}$/,
  'is not an operator key',
  'write what starling admin init printed',
)

/** Accepts a token as printed by `starling admin token`. */
export const joinTokenParser: SettingParser<string> = patternParser(
  /^starling-token:[A-Za-z0-9_-]{1,4096}$/,
  'is not a join token',
  'write what starling admin token printed; an invitation belongs to starling up --join',
)

/** Accepts 32 bytes in hex and returns them in lower case. */
export const hexKeyParser: SettingParser<string> = (written) =>
  /^[0-9a-fA-F]{64}$/.test(written)
    ? { value: written.toLowerCase() }
    : makeParseError(
        'is not 64 hex digits',
        "write the cluster's key; openssl rand -hex 32 makes one for a new cluster",
      )

export const prefixParser: SettingParser<Prefix> = withHelpText({ value: 'prefix' }, (written) => {
  const value = parsePrefix(written)
  if (value) return { value }
  const canonical = parseInterfaceAddress(written)?.prefix
  if (canonical) return makeParseError('has host bits set', `write ${canonical.text}`)
  return makeParseError(
    'is not a prefix',
    'write address/length, such as 10.0.0.0/8 or fd00:10::/40',
  )
})

export const prefixParserWithLengthLimits =
  (bounds: Readonly<Record<Family, readonly [number, number]>>): SettingParser<Prefix> =>
  (written) => {
    const result = prefixParser(written)
    if ('fix' in result) return result
    const [min, max] = bounds[result.value.family]
    const { family, length } = result.value
    if (length >= min && length <= max) return result
    const fault = length < min ? 'is too broad' : 'is too narrow'
    return makeParseError(fault, `IPv${family} may have /${min} to /${max} here`)
  }

/**
 * A reserved address range, plus the text that the user wrote. The text is kept for display, because ranges have no
 * canonical notation.
 */
export type ReservedRangeSetting = ReservedRange & { readonly text: string }

export const reservedRangeParser: SettingParser<ReservedRangeSetting> = (written) => {
  const reserve = parseReservedRange(written)
  return reserve
    ? { value: { ...reserve, text: written } }
    : makeParseError(
        'is not a range of addresses',
        'write an address, a prefix, first-last, or offsets into the subnet: +10, +10-+20',
      )
}

export interface ListenEndpoint {
  readonly host: Address
  readonly port: number
  readonly text: string
}

/** Accepts `127.0.0.1:9000` and `[::1]:9000`. */
export const endpointParser: SettingParser<ListenEndpoint> = (written) => {
  const [, v6, v4, portText] = /^(?:\[([^\]]+)\]|([^:]+)):([0-9]{1,5})$/.exec(written) ?? []
  const host = parseAddress(v6 ?? v4 ?? '')
  const port = Number(portText)
  return host && port >= 1 && port <= 65_535
    ? { value: { host, port, text: written } }
    : makeParseError('is not an address with a port', 'write 127.0.0.1:9000 or [::1]:9000')
}

/** Accepts an address of this host, or 0.0.0.0 or :: for all. */
export const listenAddressParser: SettingParser<Address> = (written) => {
  const value = parseAddress(written)
  if (!value)
    return makeParseError('is not an IP address', 'write 0.0.0.0, :: or an address of this host')
  return value.value !== 0n && isUnroutable(value) && !isLoopback(value)
    ? makeParseError('cannot be listened on', 'write 0.0.0.0, :: or an address of this host')
    : { value }
}

/** Accepts an address that other hosts can send packets to. */
export const nextHopParser: SettingParser<Address> = (written) => {
  const value = parseAddress(written)
  if (!value)
    return makeParseError('is not an IP address', 'write an address of this host, without a length')
  return isUnroutable(value)
    ? makeParseError(
        'is not reachable from other hosts',
        'write an address of this host on the shared link',
      )
    : { value }
}

/** Accepts a host, `host:port`, `[v6]:port` or a multiaddr. */
export const seedParser: SettingParser<string> = (written) =>
  parseSeedEndpoint(written)
    ? { value: written }
    : makeParseError(
        'is not a seed',
        'write host, host:port, [v6 address]:port or a multiaddr such as /ip4/10.0.1.70/tcp/7871',
      )

export const makeParseError = (message: string, fix: string) => ({ message, fix })

const msPerUnit = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const

/** Formats a duration in the largest unit that divides it exactly: 90000 becomes `90s`. */
function formatExactDuration(ms: number): string {
  const unit = (['d', 'h', 'm', 's'] as const).find((name) => ms > 0 && ms % msPerUnit[name] === 0)
  return unit ? `${ms / msPerUnit[unit]}${unit}` : `${ms}ms`
}
