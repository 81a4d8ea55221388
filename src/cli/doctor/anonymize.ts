/** Replaces names and addresses consistently, so that a reader still sees what belongs together. */

import { createHmac } from 'node:crypto'
import { type Address, address, bitsOf, type Family, parseAddress } from '../../core/ip/address.ts'
import { holds, type Prefix, parsePrefix } from '../../core/ip/prefix.ts'
import type * as api from '../../wire/proto/starling.ts'
import { seedPlace } from '../../wire/seed.ts'
import type { AgentFacts } from './check.ts'

export type Anonymize = (text: string) => string

export function anonymizer(names: readonly Named[], key: Uint8Array): Anonymize {
  const labels = new Labels()
  for (const { name, kind } of names) labels.learn(name, kind)
  const mapped = prefixPreserving(key)
  return (text) =>
    text
      .replace(peerId, (id) => labels.of(id, 'peer'))
      .replace(senderChain, (name) => labels.of(name, 'sender'))
      .replace(rawBits, '$1 ...')
      .replace(comment, (_, flag) => `${flag} "..."`)
      .replace(nameWithMac, (name) => labels.of(name, 'interface'))
      .replace(macAddress, (mac) => labels.ofMac(mac))
      .replace(word, (found) => labels.replaced(found))
      .replace(v4, (found, length) => mapped(found, length))
      .replace(v6, (found, length) => mapped(found, length))
}

const peerId = /12D3KooW[1-9A-HJ-NP-Za-km-z]{44}/g
const macAddress = /(?<![0-9a-f:])(?:[0-9a-f]{2}:){5}[0-9a-f]{2}(?![0-9a-f:])/gi
const nameWithMac = /(?<![A-Za-z0-9])enx[0-9a-f]{12}(?![A-Za-z0-9])/g
/** The tunnel's guard has addresses in the names of its chains, and as numbers in its rules. */
const senderChain = /\bfrom_[0-9a-f]*_[0-9a-f_]+\b/g
const rawBits = /(@th,\d+,(?:32|128)) [0-9a-fx-]+/g
/** Comments in firewall rules, which may contain names of services. */
const comment = /(?<=\s)(--comment|comment) (?:"[^"]*"|(?!starling|--)\S+)/g
/** Patterns for names, IPv4 and IPv6 addresses. */
const word = /[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?/g
const v4 = /(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}(?:\/(\d{1,2}))?(?!\.?\d)/g
const v6 = /(?<![\w:.])(?:[0-9a-f]{0,4}:){2,7}[0-9a-f]{0,4}(?:\/(\d{1,3}))?(?![\w:])/gi

/** Common words that are never replaced, even if they are also names. Otherwise the text would be unreadable. */
const common = new Set(['starling', 'starling0', 'default', 'localhost', 'pods', 'eth0', 'lo'])

class Labels {
  readonly #labels = new Map<string, string>()
  readonly #counts = new Map<string, number>()

  learn(name: string, kind: string): void {
    for (const part of name.match(word) ?? []) {
      // Addresses are replaced separately.
      if (!common.has(part) && !parseAddress(part)) this.of(part, kind)
    }
  }

  of(name: string, kind: string): string {
    const earlier = this.#labels.get(name)
    if (earlier !== undefined) return earlier
    const count = (this.#counts.get(kind) ?? 0) + 1
    this.#counts.set(kind, count)
    const label = `${kind}${count}`
    this.#labels.set(name, label)
    return label
  }

  /** Replaces hardware addresses of individual machines by locally administered ones. */
  ofMac(mac: string): string {
    if (/^(00:00:00:00:00:00|ff:ff:ff:ff:ff:ff|33:33|01:00:5e)/i.test(mac)) return mac
    const number = Number(this.of(mac.toLowerCase(), 'mac').slice('mac'.length))
    const hex = number.toString(16).padStart(6, '0')
    return `02:00:00:${hex.slice(0, 2)}:${hex.slice(2, 4)}:${hex.slice(4)}`
  }

  /** Replaces a whole word, or the parts of it that are names. */
  replaced(found: string): string {
    const whole = this.#labels.get(found)
    if (whole !== undefined) return whole
    const parts = found.split(/([._-]+)/)
    const out: string[] = []
    for (let at = 0; at < parts.length; ) {
      let end = parts.length
      while (end > at + 1 && !this.#labels.has(parts.slice(at, end).join(''))) end -= 1
      const part = parts.slice(at, end).join('')
      out.push(this.#labels.get(part) ?? part)
      at = end
    }
    return out.join('')
  }
}

/** Blocks with a special meaning, which stay as they are. */
const whole = ['0.0.0.0/8', '127.0.0.0/8', '224.0.0.0/3', '::/127', 'ff00::/8'].map(block)

/** Blocks whose addresses stay inside them, so that private addresses remain private. */
const starts = [
  ...['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10', '169.254.0.0/16'],
  ...['fc00::/7', 'fe80::/64'],
].map(block)

function block(text: string): Prefix {
  const parsed = parsePrefix(text)
  if (!parsed) throw new TypeError(`no prefix: ${text}`)
  return parsed
}

/** The last bits stay, so that gateways and broadcast addresses remain recognizable. */
const keptBits = 8

/**
 * Follows Crypto-PAn: a keyed hash of the preceding bits decides whether a bit is flipped. Two addresses with n common
 * leading bits still have exactly n of them afterwards.
 */
function prefixPreserving(key: Uint8Array): (text: string, length: string | undefined) => string {
  const flips = new Map<string, bigint>()
  const isFlipped = (before: string, family: Family): bigint => {
    const known = flips.get(`${family}${before}`)
    if (known !== undefined) return known
    const isOnPath = starts.some(
      (start) =>
        start.family === family &&
        before.length < start.length &&
        bitsText(start.first, family).startsWith(before),
    )
    const hash = createHmac('sha256', key).update(`${family}${before}`).digest()
    const flip = isOnPath ? 0n : BigInt((hash[0] ?? 0) & 1)
    flips.set(`${family}${before}`, flip)
    return flip
  }
  const replaced = ({ family, value }: Address, bits: number): Address => {
    const text = bitsText(value, family)
    let mask = 0n
    for (let at = 0; at < bits; at += 1) {
      mask |= isFlipped(text.slice(0, at), family) << BigInt(bitsOf(family) - 1 - at)
    }
    return address(family, value ^ mask)
  }
  return (found, lengthText) => {
    const parsed = parseAddress(found.split('/')[0] ?? '')
    if (!parsed || whole.some((kept) => holds(kept, parsed))) return found
    const most = bitsOf(parsed.family) - keptBits
    // The host bits of a network stay zero.
    const isNetwork = lengthText !== undefined && parsePrefix(found) !== undefined
    const bits = isNetwork ? Math.min(most, Number(lengthText)) : most
    const { text } = replaced(parsed, bits)
    return lengthText === undefined ? text : `${text}/${lengthText}`
  }
}

const bitsText = (value: bigint, family: Family): string =>
  value.toString(2).padStart(bitsOf(family), '0')

export interface Named {
  readonly name: string
  readonly kind: string
}

/** Collects the names that must be replaced in a support bundle. */
export function namesIn(sources: {
  readonly agent: AgentFacts | undefined
  readonly leases: readonly api.LeaseMessage[]
  readonly events: readonly api.EventMessage[]
  readonly settings: readonly api.SettingMessage[]
  readonly links: readonly string[]
  readonly hostname: string
}): readonly Named[] {
  const { agent, leases, events, settings, links, hostname } = sources
  const of = (kind: string, ...names: readonly string[]): Named[] =>
    names.filter((name) => name !== '').map((name) => ({ name, kind }))
  const setting = (key: string): readonly string[] =>
    settings.find((each) => each.key === key)?.values ?? []
  const places = setting('seed').map((seed) => seedPlace(seed)?.host ?? seed)
  return [
    ...of('node', agent?.status.name ?? '', ...setting('name'), hostname),
    ...of('node', ...(agent?.peers ?? []).flatMap(({ name, missedBy }) => [name, ...missedBy])),
    ...of('node', ...(agent?.claims ?? []).map(({ name }) => name)),
    ...of('node', ...(agent?.routes ?? []).map(({ name }) => name)),
    ...of('cluster', agent?.status.cluster ?? '', ...setting('cluster')),
    ...of('host', ...[...places, ...setting('webName')].filter((name) => !parseAddress(name))),
    ...leases.flatMap(({ id, name, names, network, lostTo }) => [
      ...of('container', id, id.slice(0, 12)),
      ...of('lease', name, ...names),
      ...of('network', network),
      ...of('node', lostTo),
    ]),
    ...events.flatMap((event) => of('name', ...namesOfEvent(event))),
    ...of('interface', ...links.filter((link) => !isUsual(link))),
    ...of('group', ...setting('socketGroup'), ...setting('socketReadGroup')),
    ...of(
      'operator',
      ...setting('operatorKey').map((key) => key.replace('starling-operator:', '')),
    ),
  ]
}

/** True for usual interface names, which reveal nothing. */
const isUsual = (link: string): boolean =>
  /^(lo|eth\d+|en[ops]\d\w*|wl[ops]\d\w*|docker\d+|br\d+|veth.*|v-c\d+|starling\d+|wg\d+|tun\d+|tap\d+|bond\d+|cni\d+|sit\d+|tunl\d+|gre\d+|ip6tnl\d+|erspan\d+|gretap\d+|ip_vti\d+|ip6_vti\d+|ip6gre\d+)$/.test(
    link,
  )

/** Fields of events that contain names. `subject` and `id` do so only for some codes. */
const nameFields = [
  'name',
  'rivalName',
  'winner',
  'names',
  'certified',
  'admittedName',
  'refusedName',
]
const seedCodes =
  /^(seed-|join-held|handshake-failed|dial-forbidden|peer-|not-admitted|trouble-over)/
const leaseCodes = /^(lease-|address-lost)/

function namesOfEvent({ code, fields }: api.EventMessage): string[] {
  const facts = JSON.parse(fields) as Record<string, unknown>
  const textsAt = (...keys: string[]): string[] =>
    keys.flatMap((key) => [facts[key] ?? []].flat()).filter((each) => typeof each === 'string')
  // In these events the name is that of an interface.
  const names =
    code.startsWith('bridge-') || code.startsWith('uplink-') ? [] : textsAt(...nameFields)
  const lists = Array.isArray(facts.by) ? textsAt('by') : []
  const hosts = seedCodes.test(code) ? textsAt('subject', 'seeds') : []
  const leases = leaseCodes.test(code) ? textsAt('id', 'network') : []
  const places = hosts.map((host) => seedPlace(host)?.host ?? host)
  const ofDocker = [
    ...(code === 'docker-containers-down'
      ? textsAt('reason').flatMap((all) => all.split(' '))
      : []),
    ...(code === 'docker-network-missing' ? textsAt('subject') : []),
  ]
  return [
    ...names,
    ...lists,
    ...places.filter((place) => !parseAddress(place)),
    ...leases,
    ...ofDocker,
  ]
}
