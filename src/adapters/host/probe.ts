/** Tests a path through the network with a TCP connection that is closed at once. */

import { lookup } from 'node:dns/promises'
import { connect } from 'node:net'
import type { Address } from '../../core/ip/address.ts'
import { errorCodeOf } from '../../ports/errors.ts'

export interface TcpProbeTarget {
  readonly host: string
  readonly port: number
  /** The source address to connect from. If undefined, the kernel chooses one. */
  readonly from?: string
}

export interface TcpProbeResult {
  /**
   * - `answered`: the connection succeeded.
   * - `refused`: the host responded, but nothing listens on the port.
   * - `unreachable`: a local route or a router reported an error.
   * - `silent`: the attempt timed out.
   * - `no-source`: this host does not have the address `from`.
   */
  readonly outcome: 'answered' | 'refused' | 'unreachable' | 'silent' | 'no-source'
  /** The system's error name, if any. */
  readonly error: string
  readonly ms: number
}

export function probeTcp(
  { host, port, from }: TcpProbeTarget,
  timeoutMs: number,
): Promise<TcpProbeResult> {
  return new Promise((resolve) => {
    const begun = performance.now()
    const socket = connect({ host, port, ...(from !== undefined && { localAddress: from }) })
    const end = (outcome: TcpProbeResult['outcome'], error = ''): void => {
      clearTimeout(timer)
      socket.on('error', () => {})
      // Close with a TCP reset, which leaves no connection state on either host.
      if (outcome === 'answered') socket.resetAndDestroy()
      else socket.destroy()
      resolve({ outcome, error, ms: performance.now() - begun })
    }
    const timer = setTimeout(() => end('silent'), timeoutMs)
    socket.once('connect', () => end('answered'))
    socket.once('error', (error) => {
      const code = errorCodeOf(error)
      end(outcomeByErrorCode.get(code) ?? 'unreachable', code)
    })
  })
}

const outcomeByErrorCode: ReadonlyMap<string, TcpProbeResult['outcome']> = new Map([
  ['ECONNREFUSED', 'refused'],
  ['ECONNRESET', 'refused'],
  ['ETIMEDOUT', 'silent'],
  ['EADDRNOTAVAIL', 'no-source'],
])

const discardPort = 9
const responseTimeoutMs = 1_000

/**
 * True if `to` accepts or actively refuses a TCP connection. UDP is not used, because the kernel rate-limits its ICMP
 * replies.
 */
export async function isHostResponding({
  from,
  to,
}: Record<'from' | 'to', Address>): Promise<boolean> {
  const { outcome } = await probeTcp(
    { host: to.text, port: discardPort, from: from.text },
    responseTimeoutMs,
  )
  return outcome === 'answered' || outcome === 'refused'
}

/** Returns up to `limit` addresses of a name, or none if it has no address or the lookup takes too long. */
export async function resolveName(name: string, limit: number): Promise<readonly string[]> {
  const none = new Promise<[]>((resolve) => setTimeout(resolve, lookupTimeoutMs, []).unref())
  const found = lookup(name, { all: true }).then(
    (all) => all.map(({ address }) => address).slice(0, limit),
    () => [],
  )
  return Promise.race([found, none])
}

const lookupTimeoutMs = 5_000

/**
 * Calls `mapItem` for every item, with at most `width` calls running at once. No new calls start after `withinMs`, and
 * the skipped items get the result undefined.
 */
export async function mapConcurrently<Item, Result>(
  items: readonly Item[],
  { width, withinMs }: { readonly width: number; readonly withinMs: number },
  mapItem: (item: Item) => Promise<Result>,
): Promise<(Result | undefined)[]> {
  const results: (Result | undefined)[] = items.map(() => undefined)
  const until = performance.now() + withinMs
  let next = 0
  const work = async (): Promise<void> => {
    while (next < items.length && performance.now() < until) {
      const index = next
      next += 1
      results[index] = await mapItem(items[index] as Item)
    }
  }
  await Promise.all(Array.from({ length: Math.min(width, items.length) }, work))
  return results
}
