/**
 * Anonymizes names and addresses. The same input always gets the same replacement, so a reader can still correlate
 * them.
 */

import { createHmac } from 'node:crypto'
import {
  type Address,
  address,
  addressBitLength,
  type Family,
  parseAddress,
} from '../../core/ip/address.ts'
import { containsAddress, type Prefix, parsePrefix } from '../../core/ip/prefix.ts'

export type Anonymizer = (text: string) => string

export function createAnonymizer(
  names: readonly { readonly name: string; readonly kind: string }[],
  key: Uint8Array,
): Anonymizer {
  const labels = new AnonymousLabels()
  for (const { name, kind } of names) labels.registerName(name, kind)
  const anonymizeAddress = createAddressAnonymizer(key)
  return (text) =>
    text
      .replace(peerIdPattern, (id) => labels.labelFor(id, 'peer'))
      .replace(senderChainPattern, (name) => labels.labelFor(name, 'sender'))
      .replace(rawAddressPattern, '$1 ...')
      .replace(ruleCommentPattern, (_, flag) => `${flag} "..."`)
      .replace(macBasedLinkNamePattern, (name) => labels.labelFor(name, 'interface'))
      .replace(macAddressPattern, (mac) => labels.anonymizeMac(mac))
      .replace(namePattern, (found) => labels.replaceKnownNames(found))
      .replace(ipv4Pattern, (found, length) => anonymizeAddress(found, length))
      .replace(ipv6Pattern, (found, length) => anonymizeAddress(found, length))
}

const peerIdPattern = /12D3KooW[1-9A-HJ-NP-Za-km-z]{44}/g
const macAddressPattern = /(?<![0-9a-f:])(?:[0-9a-f]{2}:){5}[0-9a-f]{2}(?![0-9a-f:])/gi
const macBasedLinkNamePattern = /(?<![A-Za-z0-9])enx[0-9a-f]{12}(?![A-Za-z0-9])/g
/**
 * These two patterns find the addresses in the tunnel's nftables filter, where they appear inside chain names and as
 * raw numbers in rules.
 */
const senderChainPattern = /\bfrom_[0-9a-f]*_[0-9a-f_]+\b/g
const rawAddressPattern = /(@th,\d+,(?:32|128)) [0-9a-fx-]+/g
/** Comments in firewall rules, which may contain names of services. */
const ruleCommentPattern = /(?<=\s)(--comment|comment) (?:"[^"]*"|(?!starling|--)\S+)/g
/** Patterns for names, IPv4 and IPv6 addresses. */
const namePattern = /[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?/g
const ipv4Pattern = /(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}(?:\/(\d{1,2}))?(?!\.?\d)/g
const ipv6Pattern = /(?<![\w:.])(?:[0-9a-f]{0,4}:){2,7}[0-9a-f]{0,4}(?:\/(\d{1,3}))?(?![\w:])/gi

/** Common words that are never replaced, even if they are also names. Otherwise the text would be unreadable. */
const preservedWords = new Set([
  'starling',
  'starling0',
  'default',
  'localhost',
  'pods',
  'eth0',
  'lo',
])

class AnonymousLabels {
  readonly #labels = new Map<string, string>()
  readonly #labelCountByKind = new Map<string, number>()

  registerName(name: string, kind: string): void {
    for (const part of name.match(namePattern) ?? []) {
      // Addresses are replaced separately.
      if (!preservedWords.has(part) && !parseAddress(part)) this.labelFor(part, kind)
    }
  }

  labelFor(name: string, kind: string): string {
    const earlier = this.#labels.get(name)
    if (earlier !== undefined) return earlier
    const count = (this.#labelCountByKind.get(kind) ?? 0) + 1
    this.#labelCountByKind.set(kind, count)
    const label = `${kind}${count}`
    this.#labels.set(name, label)
    return label
  }

  /**
   * Replaces a MAC address with a locally administered address. Zero, broadcast and IP multicast addresses are kept.
   */
  anonymizeMac(mac: string): string {
    if (/^(00:00:00:00:00:00|ff:ff:ff:ff:ff:ff|33:33|01:00:5e)/i.test(mac)) return mac
    const number = Number(this.labelFor(mac.toLowerCase(), 'mac').slice('mac'.length))
    const hex = number.toString(16).padStart(6, '0')
    return `02:00:00:${hex.slice(0, 2)}:${hex.slice(2, 4)}:${hex.slice(4)}`
  }

  /**
   * Replaces a known name with its anonymous label. Also replaces names inside a longer word, where `.`, `_` or `-`
   * delimit them.
   */
  replaceKnownNames(found: string): string {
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

/** Special-purpose address blocks, which are not anonymized. */
const unchangedBlocks = ['0.0.0.0/8', '127.0.0.0/8', '224.0.0.0/3', '::/127', 'ff00::/8'].map(
  parsePrefixOrThrow,
)

/** An address in one of these blocks is mapped within the block, so that private addresses remain private. */
const privateBlocks = [
  ...['10.0.0.0/8', '172.16.0.0/12', '192.168.0.0/16', '100.64.0.0/10', '169.254.0.0/16'],
  ...['fc00::/7', 'fe80::/64'],
].map(parsePrefixOrThrow)

function parsePrefixOrThrow(text: string): Prefix {
  const parsed = parsePrefix(text)
  if (!parsed) throw new TypeError(`no prefix: ${text}`)
  return parsed
}

/**
 * Anonymization leaves this many low bits of an IP address unchanged, so that gateways and broadcast addresses remain
 * recognizable.
 */
const preservedLowBits = 8

/**
 * Anonymizes addresses as Crypto-PAn does: a keyed hash of the preceding bits decides whether each bit is flipped. The
 * length of the common prefix of any two addresses is preserved.
 */
function createAddressAnonymizer(
  key: Uint8Array,
): (text: string, length: string | undefined) => string {
  const flips = new Map<string, bigint>()
  const flipBitFor = (precedingBits: string, family: Family): bigint => {
    const known = flips.get(`${family}${precedingBits}`)
    if (known !== undefined) return known
    const leadsToPrivateBlock = privateBlocks.some(
      (start) =>
        start.family === family &&
        precedingBits.length < start.length &&
        toBinaryString(start.first, family).startsWith(precedingBits),
    )
    const hash = createHmac('sha256', key).update(`${family}${precedingBits}`).digest()
    const flip = leadsToPrivateBlock ? 0n : BigInt((hash[0] ?? 0) & 1)
    flips.set(`${family}${precedingBits}`, flip)
    return flip
  }
  const anonymizeLeadingBits = ({ family, value }: Address, bits: number): Address => {
    const text = toBinaryString(value, family)
    let mask = 0n
    for (let at = 0; at < bits; at += 1) {
      mask |= flipBitFor(text.slice(0, at), family) << BigInt(addressBitLength(family) - 1 - at)
    }
    return address(family, value ^ mask)
  }
  return (found, lengthText) => {
    const parsed = parseAddress(found.split('/')[0] ?? '')
    if (!parsed || unchangedBlocks.some((kept) => containsAddress(kept, parsed))) return found
    const maxBits = addressBitLength(parsed.family) - preservedLowBits
    // For a network prefix, anonymize only the network bits, so that the host bits stay zero.
    const isNetwork = lengthText !== undefined && parsePrefix(found) !== undefined
    const bits = isNetwork ? Math.min(maxBits, Number(lengthText)) : maxBits
    const { text } = anonymizeLeadingBits(parsed, bits)
    return lengthText === undefined ? text : `${text}/${lengthText}`
  }
}

const toBinaryString = (value: bigint, family: Family): string =>
  value.toString(2).padStart(addressBitLength(family), '0')
