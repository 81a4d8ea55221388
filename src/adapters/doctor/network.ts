/** Reads interfaces, their kernel settings, and whether this process may change them. */

import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { hasNetAdmin } from '../host/missing-privileges.ts'
import { type HostFact, knownFact, tryReadText, unknownFact } from './fact.ts'

/**
 * The values of the sysctls that `starling doctor` checks, keyed by path below /proc/sys/net. A value is undefined if
 * the kernel lacks that sysctl.
 */
export type Sysctls = ReadonlyMap<string, string | undefined>

export async function readSysctls(links: readonly string[]): Promise<Sysctls> {
  const paths = [
    'ipv4/ip_forward',
    'ipv4/conf/all/rp_filter',
    'ipv6/conf/all/forwarding',
    'bridge/bridge-nf-call-iptables',
    'bridge/bridge-nf-call-ip6tables',
    'ipv4/neigh/default/gc_thresh3',
    'ipv6/neigh/default/gc_thresh3',
    ...links.flatMap((link) => [
      `ipv4/conf/${link}/forwarding`,
      `ipv4/conf/${link}/rp_filter`,
      `ipv6/conf/${link}/forwarding`,
      `ipv6/conf/${link}/accept_ra`,
    ]),
  ]
  const read = paths.map(
    async (path) => [path, await tryReadText(`/proc/sys/net/${path}`)] as const,
  )
  return new Map(await Promise.all(read))
}

export async function readLinkMtus(): Promise<ReadonlyMap<string, number>> {
  const names = await readdir('/sys/class/net').catch(() => [])
  const read = names.map(
    async (name) => [name, Number(await tryReadText(`/sys/class/net/${name}/mtu`))] as const,
  )
  // Skip entries of /sys/class/net that have no MTU, such as the file bonding_masters. They are not interfaces.
  return new Map((await Promise.all(read)).filter(([, mtu]) => Number.isInteger(mtu)))
}

/** True if a Unix socket in this network namespace is listening, and was bound to exactly this `path`. */
export async function isSocketInThisNamespace(path: string): Promise<boolean> {
  const sockets = await tryReadText('/proc/net/unix')
  // The columns are Num, RefCount, Protocol, Flags, Type, St, Inode and Path. The flags 00010000 mark a listening
  // socket. Ignore accepted connections: they are listed in the client's namespace, so they do not show where the
  // server is.
  const listens = (line: string): boolean =>
    line.split(' ')[3] === '00010000' && line.endsWith(` ${path}`)
  return (sockets ?? '').split('\n').some(listens)
}

export const readNetAdminCapability = async (): Promise<HostFact<boolean>> =>
  existsSync('/proc/self/status')
    ? knownFact(hasNetAdmin())
    : unknownFact('/proc does not show capabilities', 'mount /proc')
