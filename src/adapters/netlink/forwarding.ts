/**
 * Enables IP forwarding. Also makes the host keep accepting IPv6 router advertisements on its uplinks, and ignore them
 * on the container bridge.
 */

import { readFile, writeFile } from 'node:fs/promises'
import type { ForwardingCheckResult } from '../../core/kernel/route.ts'
import { sysctlName } from '../../core/text/sysctl.ts'
import { errorCodeOf, ignoreMissingFile } from '../../ports/errors.ts'
import { hostPath } from '../../ports/host-path.ts'

const sysctlFamilyNames = { 4: 'ipv4', 6: 'ipv6' } as const

export interface RequestToEnableForwarding {
  readonly families: readonly (4 | 6)[]
  readonly links: readonly string[]
  /** Returns the names of the uplinks. Called only if they are needed. */
  uplinks(): Promise<readonly string[]>
}

/**
 * Enables forwarding wherever it is off. Sets the global sysctl first, because writing it also changes every interface.
 */
export async function ensureForwardingEnabled(
  { families: wanted, links, uplinks }: RequestToEnableForwarding,
  sysctls: SysctlAccess = kernelSysctls,
): Promise<ForwardingCheckResult> {
  const restored: string[] = []
  const errors: string[] = []
  const keepAdvertisements = async () => keepAcceptingRouterAdvertisements(await uplinks(), sysctls)
  for (const family of wanted) {
    const globalSysctl = family === 4 ? 'net/ipv4/ip_forward' : 'net/ipv6/conf/all/forwarding'
    const perLinkSysctls = links.map(
      (link) => `net/${sysctlFamilyNames[family]}/conf/${link}/forwarding`,
    )
    for (const setting of [globalSysctl, ...perLinkSysctls]) {
      try {
        const reading = sysctls.read(setting)
        // Skip a per-interface sysctl that does not exist: the interface was removed or has no IPv6.
        const value = await (setting === globalSysctl ? reading : reading.catch(ignoreMissingFile))
        if (value !== '0') continue
        if (family === 6) await keepAdvertisements()
        await sysctls.write(setting, '1')
        restored.push(sysctlName(setting))
      } catch (thrown) {
        errors.push(describeSysctlError(sysctlName(setting), thrown))
      }
    }
  }
  // Set `accept_ra` to 2 on any uplink added since the agent enabled IPv6 forwarding, so that it still accepts router
  // advertisements. Ignore errors, because they do not affect forwarding.
  if (wanted.includes(6) && (await wasIpv6ForwardingEnabledByAgent(sysctls)))
    await keepAdvertisements().catch(() => undefined)
  return errors.length > 0 ? { restored, error: errors.join('; ') } : { restored }
}

function describeSysctlError(name: string, thrown: unknown): string {
  const code = errorCodeOf(thrown)
  if (code === 'ENOENT') return `${name}: the kernel has no such protocol (ENOENT)`
  return `${name} cannot be set to 1 (${code})`
}

/**
 * The sysctls to turn off on the bridge. If they were on, a container could give the host a default route, an address
 * or an ICMP redirect.
 */
const autoconfigSysctls = [
  'ipv6 accept_ra',
  'ipv6 autoconf',
  'ipv6 accept_redirects',
  'ipv4 accept_redirects',
]

/**
 * Disables router advertisements, autoconfiguration and redirects on the bridge. Returns true if advertisements were
 * accepted before.
 */
export async function disableIpv6Autoconfig(
  bridge: string,
  sysctls: SysctlAccess,
): Promise<boolean> {
  let wasAcceptingAdvertisements = false
  for (const sysctl of autoconfigSysctls) {
    const [family, name] = sysctl.split(' ')
    try {
      const changed = await ensureSysctl(sysctls, `net/${family}/conf/${bridge}/${name}`, '0')
      wasAcceptingAdvertisements ||= changed && name === 'accept_ra'
    } catch {
      // Ignore a failure to set the sysctl to 0. Either the kernel has no IPv6, or the agent runs in a container with
      // a read-only /proc/sys. `starling doctor` reports a sysctl that stays enabled.
    }
  }
  return wasAcceptingAdvertisements
}

/**
 * The agent sets this sysctl to 2 to remember, across restarts, that it has enabled IPv6 forwarding. The value has no
 * other effect, because the kernel ignores the `all` entry of `accept_ra`.
 */
const markerSysctl = 'net/ipv6/conf/all/accept_ra'

/**
 * Raises `accept_ra` from 1 to 2 on the uplinks. With 1, enabling IPv6 forwarding would make the host ignore router
 * advertisements and lose its default route. Must be called before forwarding is enabled.
 */
export async function keepAcceptingRouterAdvertisements(
  uplinks: readonly string[],
  sysctls: SysctlAccess,
): Promise<void> {
  await ensureSysctl(sysctls, markerSysctl, '2')
  for (const link of uplinks) {
    const path = `net/ipv6/conf/${link}/accept_ra`
    // Raise `accept_ra` from 1 to 2, so that the host keeps its IPv6 default route when forwarding is enabled. A
    // missing sysctl is ignored, because it only means that the link is gone.
    const value = await sysctls.read(path).catch(ignoreMissingFile)
    if (value === '1') await sysctls.write(path, '2').catch(ignoreMissingFile)
  }
}

/**
 * True if the agent enabled IPv6 forwarding. If so, it must also set `accept_ra` to 2 on new uplinks. With forwarding
 * on, they would otherwise ignore router advertisements.
 */
export const wasIpv6ForwardingEnabledByAgent = async (sysctls: SysctlAccess): Promise<boolean> =>
  (await sysctls.read(markerSysctl).catch(() => '')) === '2'

/** Reads and writes sysctls by their path below /proc/sys. */
export interface SysctlAccess {
  read(path: string): Promise<string>
  write(path: string, value: string): Promise<void>
}

const sysctlRoot = hostPath('/proc/sys/')

/** The real sysctls. A dry run uses a recording implementation. */
export const kernelSysctls: SysctlAccess = {
  read: async (path) => (await readFile(sysctlRoot + path, 'utf8')).trim(),
  write: (path, value) => writeFile(sysctlRoot + path, value),
}

/** Writes a sysctl unless it already has this value. Returns true if it was written. */
export async function ensureSysctl(
  sysctls: SysctlAccess,
  path: string,
  value: string,
): Promise<boolean> {
  if ((await sysctls.read(path)) === value) return false
  await sysctls.write(path, value)
  return true
}
