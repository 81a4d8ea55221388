/**
 * Snapshots the machine's firewall, sysctls and interfaces as lines of text, to detect anything that a run leaves
 * behind.
 */

import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { isThere } from '../../setup/machine.ts'
import { namespacesWithPrefix } from '../lab/iproute.ts'
import { fallbackIfMissing } from '../lab/leftovers.ts'
import { runAllowingFailure } from '../lab/programs.ts'

/** The sysctl directories to snapshot. Docker may change these sysctls when it starts a container. */
const sysctlFolders = ['/proc/sys/net/ipv4', '/proc/sys/net/ipv6', '/proc/sys/net/bridge']

export interface MachineSnapshot {
  readonly lines: ReadonlySet<string>
}

/**
 * Records this machine's links, addresses, routes, firewall rules and sysctls. Also lists the network namespaces whose
 * names start with `prefix`.
 */
export async function snapshotMachine(prefix: string): Promise<MachineSnapshot> {
  const lines = [
    ...(await snapshotCommandOutput('link', ['ip', '-o', 'link', 'show'])),
    ...(await snapshotCommandOutput('address', ['ip', '-o', 'address', 'show'])),
    ...(await snapshotCommandOutput('route', ['ip', '-o', 'route', 'show', 'table', 'all'])),
    ...(await snapshotCommandOutput('iptables', ['iptables-save'])),
    ...(await snapshotCommandOutput('ip6tables', ['ip6tables-save'])),
    ...(await snapshotCommandOutput('nft', ['nft', 'list', 'ruleset'])),
    ...(await Promise.all(sysctlFolders.map(snapshotSysctls))).flat(),
    ...(await namespacesWithPrefix(prefix)).map((name) => `namespace ${name}`),
  ]
  return { lines: new Set(lines) }
}

/** Returns a line for each difference. */
export function diffSnapshots(before: MachineSnapshot, after: MachineSnapshot): string[] {
  return [
    ...[...before.lines].filter((line) => !after.lines.has(line)).map((line) => `gone: ${line}`),
    ...[...after.lines].filter((line) => !before.lines.has(line)).map((line) => `new: ${line}`),
  ]
}

async function snapshotCommandOutput(
  kind: string,
  command: readonly [string, ...string[]],
): Promise<string[]> {
  // Skip a command that is not installed.
  if (!isThere(command[0])) return []
  // Ignore failures, because iptables prints an error if there are no tables.
  const { stdout } = await runAllowingFailure(command)
  return stdout
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'))
    .map((line) => `${kind} ${stripVolatileFields(line)}`)
}

/** Removes packet counters and lifetimes from a line, because they would differ between any two snapshots. */
const stripVolatileFields = (line: string): string =>
  line
    .replace(/\[\d+:\d+\]/g, '')
    .replace(/(valid_lft|preferred_lft|expires) \S+/g, '')
    .replace(/counter packets \d+ bytes \d+/g, '')
    .trim()

async function snapshotSysctls(folder: string): Promise<string[]> {
  const found: string[] = []
  for (const entry of await readdir(folder, { withFileTypes: true }).catch(fallbackIfMissing([]))) {
    const file = join(folder, entry.name)
    if (entry.isDirectory()) found.push(...(await snapshotSysctls(file)))
    else found.push(`sysctl ${file.slice('/proc/sys/'.length)} ${await readSysctl(file)}`)
  }
  return found
}

async function readSysctl(file: string): Promise<string> {
  // Use '-' for a sysctl that cannot be read. Some are write-only, such as route/flush, and others vanish with their
  // interface.
  const unreadable = fallbackIfMissing('-', ['EACCES', 'EPERM', 'EIO', 'EINVAL'])
  return (await readFile(file, 'utf8').catch(unreadable)).trim()
}
