/**
 * Reads a bridge's ports and the MAC addresses of the containers behind them. Results are cached, so only new ports are
 * queried.
 */

import type { Clock } from '../../ports/clock.ts'
import type { LinkCache, LinkDetails } from '../../ports/links.ts'
import { dumpLinks } from './kernel-reader.ts'
import { decodeLinkMessage, encodeLinkQuery } from './link-message.ts'
import type { NetlinkRequestSocket } from './netlink-request-socket.ts'

/** How long MAC addresses are cached. They seldom change, and reading a hundred takes 10 ms. */
const macCacheTtlMs = 60_000
/**
 * On a host with at most this many network links, skip the link cache and read all links from the kernel. Reading so
 * few takes only about a millisecond.
 */
const maxLinksToSkipCache = 64

export interface BridgePortSnapshot {
  /** All links of the host. */
  readonly links: readonly LinkDetails[]
  readonly bridge: LinkDetails | undefined
  readonly ports: readonly LinkDetails[]
  /**
   * Maps each bridge port's interface index to its container's MAC address. Omits containers that exited before their
   * address could be read.
   */
  readonly macs: ReadonlyMap<number, string>
}

export interface BridgePortQuery {
  readonly bridge: string
  /**
   * True if the bridge port's details are safe to cache, which is the case once its container has an address lease.
   * Until then, the container runtime may still be configuring the port.
   */
  isSafeToCache(port: LinkDetails, mac: string): boolean
  /**
   * The MAC addresses of containers that should be attached to the bridge. If one of them is not found, the link cache
   * may be stale, so all links are read from the kernel again.
   */
  readonly expectedMacs: readonly string[]
}

export interface BridgePortReaderDeps extends LinkCache {
  readonly clock: Pick<Clock, 'now'>
}

export class BridgePortReader {
  readonly #socket: NetlinkRequestSocket
  readonly #deps: BridgePortReaderDeps
  #cachedMacs = new Map<number, string>()
  #cacheClearedAt = Number.NEGATIVE_INFINITY

  constructor(socket: NetlinkRequestSocket, deps: BridgePortReaderDeps) {
    this.#socket = socket
    this.#deps = deps
  }

  async read(query: BridgePortQuery): Promise<BridgePortSnapshot> {
    const now = this.#deps.clock.now()
    if (now >= this.#cacheClearedAt + macCacheTtlMs) {
      this.#cachedMacs = new Map()
      this.#cacheClearedAt = now
    }
    const known = await this.#refreshCachedLinks(query)
    const found = known && (await this.#buildSnapshot(known, query))
    const present = new Set(query.expectedMacs.length > 0 ? found?.macs.values() : [])
    if (found?.bridge && query.expectedMacs.every((mac) => present.has(mac))) return found
    return this.#buildSnapshot(await dumpLinks(this.#socket), query)
  }

  /**
   * Returns the cached links, after refreshing those that may have changed. Returns undefined if the caller should
   * read all links from the kernel instead, because the cache is unavailable or would save no time.
   */
  async #refreshCachedLinks(query: BridgePortQuery): Promise<LinkDetails[] | undefined> {
    const links = this.#deps.knownLinks() ?? []
    const linksToReread = links.filter((link) => !this.#isCacheValidFor(link, query))
    if (links.length <= maxLinksToSkipCache || 2 * linksToReread.length > links.length)
      return undefined
    // Reread the links that we have not yet matched to a container. Our cache may be stale, because the kernel does
    // not tell us when a veth's peer moves into a container.
    const fresh = await this.#queryLinks(linksToReread, ({ ifindex }) => ({ ifindex }))
    const unsettled = new Set(linksToReread)
    return links
      .map((link) => (unsettled.has(link) ? fresh.get(link.ifindex) : link))
      .filter((link) => link !== undefined)
  }

  async #buildSnapshot(
    links: readonly LinkDetails[],
    query: BridgePortQuery,
  ): Promise<BridgePortSnapshot> {
    const bridge = links.find(({ name, kind }) => name === query.bridge && kind === 'bridge')
    const ports = links.filter(({ master }) => master === bridge?.ifindex)
    const cachedMacs = new Map<number, string>()
    const unread: LinkDetails[] = []
    for (const port of ports) {
      const mac = this.#cachedMacs.get(port.ifindex)
      if (mac !== undefined && query.isSafeToCache(port, mac)) cachedMacs.set(port.ifindex, mac)
      else if (port.peer) unread.push(port)
    }
    for (const [ifindex, peer] of await this.#queryLinks(unread, ({ peer }) => peer))
      cachedMacs.set(ifindex, formatMac(peer.mac))
    this.#cachedMacs = cachedMacs
    return { links, bridge, ports, macs: cachedMacs }
  }

  #isCacheValidFor(link: LinkDetails, query: BridgePortQuery): boolean {
    const mac = this.#cachedMacs.get(link.ifindex)
    return mac !== undefined && link.peer !== undefined && query.isSafeToCache(link, mac)
  }

  /**
   * Sends one kernel query per entry of `links`, and returns the answers keyed by the entry's ifindex.
   * `selectLinkToQuery` picks the link to ask about, such as the entry itself or its veth peer.
   */
  async #queryLinks(
    links: readonly LinkDetails[],
    selectLinkToQuery: (link: LinkDetails) => Parameters<typeof encodeLinkQuery>[1],
  ): Promise<Map<number, LinkDetails>> {
    const answers = new Map<number, LinkDetails>()
    await this.#socket.requestEach(
      links,
      (writer, link) => encodeLinkQuery(writer, selectLinkToQuery(link)),
      (message, { ifindex }) => {
        const answer = decodeLinkMessage(message)
        if (answer) answers.set(ifindex, answer)
      },
    )
    return answers
  }
}

export const formatMac = (mac: Uint8Array | string): string =>
  (typeof mac === 'string' ? mac : Buffer.from(mac).toString('hex')).replace(/..(?!$)/g, '$&:')
