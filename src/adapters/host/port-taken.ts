/** Checks the kernel's socket list to see whether the agent's TCP port is already in use. */

import { readFile } from 'node:fs/promises'
import { type Address, address, type Family } from '../../core/ip/address.ts'

/** The state of a listening socket in /proc/net/tcp. */
const listenState = '0A'

export async function isPortTaken(
  port: number,
  bindAddresses: readonly Address[],
): Promise<boolean> {
  const suffix = `:${port.toString(16).toUpperCase().padStart(4, '0')}`
  const tables = [[4, 'tcp'] as const, [6, 'tcp6'] as const].map(async ([family, table]) => {
    const text = await readFile(`/proc/net/${table}`, 'latin1').catch(() => '')
    return text.split('\n').flatMap((line) => {
      const [, local = '', , state] = line.trim().split(/\s+/)
      return state === listenState && local.endsWith(suffix)
        ? [parseSocketAddress(local.slice(0, -suffix.length), family)]
        : []
    })
  })
  const taken = (await Promise.all(tables)).flat()
  return taken.some((one) => bindAddresses.some((other) => addressesConflict(one, other)))
}

/**
 * Parses a hex socket address from /proc/net. The kernel prints it as 32-bit words in host byte order. All supported
 * architectures are little-endian, so the bytes of each word are reversed here.
 */
function parseSocketAddress(hex: string, family: Family): Address {
  const words = hex.match(/.{8}/g) ?? []
  const bytes = words.map((word) => (word.match(/../g) ?? []).reverse().join(''))
  return address(family, BigInt(`0x${bytes.join('')}`))
}

/** Whether two bind addresses conflict. A socket bound to `::` also occupies the port for IPv4. */
function addressesConflict(one: Address, other: Address): boolean {
  if (one.family === other.family) {
    return one.value === 0n || other.value === 0n || one.value === other.value
  }
  return [one, other].some(({ family, value }) => family === 6 && value === 0n)
}
