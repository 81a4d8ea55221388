/** Parses the address of a seed, a host that a node contacts to join the cluster. */

import { isIP } from 'node:net'

export interface SeedEndpoint {
  /** A host name or an IP address. */
  readonly host: string
  /** Undefined if the seed address was written without a port. */
  readonly port: number | undefined
}

/** Accepts `host`, `host:port`, `[v6]:port` and TCP multiaddrs. */
export function parseSeedEndpoint(text: string): SeedEndpoint | undefined {
  if (text.startsWith('/')) {
    const [, kind, host, port] =
      /^\/(ip4|ip6|dns|dns4|dns6)\/([^/]+)\/tcp\/([0-9]{1,5})(?:\/p2p\/[A-Za-z0-9]+)?$/.exec(
        text,
      ) ?? []
    if (host === undefined || port === undefined) return undefined
    const isValidHost =
      kind === 'ip4' ? isIP(host) === 4 : kind === 'ip6' ? isIP(host) === 6 : isHost(host)
    return isValidHost ? toSeedAddress(host, port) : undefined
  }
  if (isIP(text) !== 0) return toSeedAddress(text, undefined)
  const [, bracketed, bracketedPort] = /^\[(.+)\](?::([0-9]{1,5}))?$/.exec(text) ?? []
  if (bracketed !== undefined) {
    return isIP(bracketed) === 6 ? toSeedAddress(bracketed, bracketedPort) : undefined
  }
  const [host = '', port, ...rest] = text.split(':')
  return rest.length === 0 && isHost(host) ? toSeedAddress(host, port) : undefined
}

function toSeedAddress(host: string, portText: string | undefined): SeedEndpoint | undefined {
  if (portText === undefined) return { host, port: undefined }
  const port = Number(portText)
  return /^[0-9]{1,5}$/.test(portText) && port >= 1 && port <= 65_535 ? { host, port } : undefined
}

/** True for a host name (RFC 1123, underscores allowed) or an IPv4 address. `10.0.0` and `1.2.3.4.5` are neither. */
const isHost = (text: string): boolean =>
  text.length <= 253 &&
  /^[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?)*\.?$/.test(
    text,
  ) &&
  (!/^[0-9.]+$/.test(text) || isIP(text) === 4)
