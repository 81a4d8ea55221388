/** Reads a container's labels as people write them. */

import { domain } from '../../../core/addresses/naming.ts'
import type { Label } from '../../../core/addresses/workload.ts'
import { parseAddress } from '../../../core/ip/address.ts'
import { hostPrefix, type Prefix, parseInterface } from '../../../core/ip/prefix.ts'
import type { PortRange, Protocol } from './isolation.ts'
import { isWritable } from './member-words.ts'

export interface Labels {
  /** Undefined without the label `starling.allow`. */
  readonly allowed: readonly Allowed[] | undefined
  readonly routes: readonly Prefix[]
}

export interface Allowed {
  /** A name, `*` for anyone, or a prefix. */
  readonly caller: string | Prefix
  readonly ports: readonly PortRange[] | 'all'
}

export interface Mistake {
  /** Completes "its label". */
  readonly mistake: string
}

/** Each is a rule that packets pass one after the other. */
const entriesMax = 256

export function parseLabels(labels: readonly Label[]): Labels | Mistake {
  let allowed: Allowed[] | undefined
  const routes: Prefix[] = []
  for (const [key, value] of labels) {
    if (key === 'starling.allow') allowed ??= []
    else if (key !== 'starling.routes')
      return { mistake: `${key.slice(0, 80)} is unknown: write starling.allow or starling.routes` }
    const entries = entriesIn(value)
    if (entries.length > entriesMax)
      return { mistake: `${key} has more than ${entriesMax} entries: name projects or prefixes` }
    for (const entry of entries) {
      const fault =
        allowed && key === 'starling.allow' ? addAllowed(allowed, entry) : addRoute(routes, entry)
      if (fault) return { mistake: `${key} has "${entry.slice(0, 80)}": ${fault}` }
    }
  }
  return { allowed, routes }
}

/** Quotes and brackets stay in the value if it was written as an item of a list, or as a list. */
const entriesIn = (value: string): string[] =>
  value
    .replace(/^\s*\[\s*(?=["'])|(?<=["'])\s*\]\s*$|["'“”‘’]/g, '')
    .replace(/\s+/g, ' ')
    .replace(/ ?\/ ?/g, '/')
    .replace(/ ?(?<!:):(?!:) ?/g, ':')
    .replace(/(?<=\d) ?[-–] ?(?=\d)/g, '-')
    .split(/[ ,;]/)
    .filter((entry) => entry !== '')

/** Returns what is wrong with the entry. */
function addAllowed(allowed: Allowed[], entry: string): string | undefined {
  const last = allowed.at(-1)
  // `web:80,443` gives web two ports.
  if (/^\d+(-\d+)?(\/[a-z]+)?$/i.test(entry)) {
    const port = parsePort(entry)
    if (!last || last.ports === 'all') return `a port needs a caller, as in web.shop:${entry}`
    if (typeof port === 'string') return port
    allowed.splice(-1, 1, { ...last, ports: [...last.ports, port] })
    return undefined
  }
  const [callerText, portText] = split(entry)
  const caller = parseCaller(callerText)
  const port = portText === undefined ? undefined : parsePort(portText)
  if (typeof caller === 'object' && 'mistake' in caller) return caller.mistake
  if (typeof port === 'string') return port
  allowed.push({ caller, ports: port ? [port] : 'all' })
  return undefined
}

function addRoute(routes: Prefix[], entry: string): string | undefined {
  const prefix = parseBlock(entry)
  if ('mistake' in prefix) return prefix.mistake
  routes.push(prefix)
  return undefined
}

/** An IPv6 address needs brackets or a length before its port. */
function split(entry: string): readonly [caller: string, port: string | undefined] {
  const [, caller = entry, port] =
    /^\[(.+)\](?::(.*))?$/.exec(entry) ??
    /^([^:]*):([^:]*)$/.exec(entry) ??
    /^(.+\/\d+):(.*)$/.exec(entry) ??
    []
  return [caller, port]
}

function parseCaller(text: string): string | Prefix | Mistake {
  if (/[:/]|^[\d.]+$/.test(text)) return parseBlock(text)
  const name = withoutDomain(text)
  return name === '*' || isWritable(name)
    ? name
    : { mistake: 'write a container, SERVICE.PROJECT, a project, a prefix or *, and then any port' }
}

export function withoutDomain(text: string): string {
  const name = text.replace(/\.$/, '')
  return name.toLowerCase().endsWith(`.${domain}`) ? name.slice(0, -domain.length - 1) : name
}

function parseBlock(text: string): Prefix | Mistake {
  const address = parseAddress(text)
  if (address) return hostPrefix(address)
  const parsed = parseInterface(text)
  if (!parsed) return { mistake: 'write an address or a prefix, such as 10.0.1.0/24' }
  if (parsed.address.value === parsed.prefix.first) return parsed.prefix
  return { mistake: `write ${parsed.prefix.text} for the network, or ${parsed.address.text} alone` }
}

/** Returns a text if it is wrong. */
function parsePort(text: string): PortRange | string {
  const [, from, to = from, protocol = 'tcp'] =
    /^(\d+)(?:-(\d+))?(?:\/(tcp|udp|sctp))?$/.exec(text.toLowerCase()) ?? []
  const [first, last] = [Number(from), Number(to)]
  if (from === undefined) return 'write a port such as 5432, 53/udp or 8000-8100'
  if (first < 1 || last > 65_535) return 'ports go from 1 to 65535'
  if (first > last) return 'write the lower port first'
  return { kind: 'range', protocol: protocol as Protocol, first, last }
}
