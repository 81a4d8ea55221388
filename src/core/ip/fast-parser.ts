/**
 * A faster address parser for hot paths: DNS answers and the cluster's lists of containers. ip-num takes about three
 * times as long for an IPv4 address.
 */

import { Validator } from 'ip-num/dist/src/Validator.js'
import { type Address, address, parseAddress } from './address.ts'

const zeroCharCode = 48

/** A faster version of `parseAddress`, with the same result for every input. */
export function parseAddressFast(text: string): Address | undefined {
  if (!Validator.IPV4_PATTERN.test(text)) return parseAddress(text)
  let value = 0
  let octet = 0
  for (let at = 0; at < text.length; at += 1) {
    const isDot = text[at] === '.'
    if (isDot) value = (value + octet) * 256
    octet = isDot ? 0 : octet * 10 + text.charCodeAt(at) - zeroCharCode
  }
  return address(4, BigInt(value + octet))
}
