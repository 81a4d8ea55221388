/** Switches on forwarding, and makes sure that the host accepts router advertisements only where it should. */

import { readFile, writeFile } from 'node:fs/promises'
import type { ForwardingAnswer } from '../../core/kernel/route.ts'
import { sysctlName } from '../../core/text/sysctl.ts'
import { codeOf, unlessAbsent } from '../../ports/thrown.ts'

const families = { 4: 'ipv4', 6: 'ipv6' } as const

export interface ForwardingQuestion {
  readonly families: readonly (4 | 6)[]
  readonly links: readonly string[]
  /** Called only if needed. */
  uplinks(): Promise<readonly string[]>
}

/** Starts with the global setting, which also changes all interfaces. */
export async function checkForwarding(
  { families: wanted, links, uplinks }: ForwardingQuestion,
  settings: Settings = kernelSettings,
): Promise<ForwardingAnswer> {
  const restored: string[] = []
  const errors: string[] = []
  const believe = async () => keepTrustingRouters(await uplinks(), settings)
  for (const family of wanted) {
    const whole = family === 4 ? 'net/ipv4/ip_forward' : 'net/ipv6/conf/all/forwarding'
    const single = links.map((link) => `net/${families[family]}/conf/${link}/forwarding`)
    for (const setting of [whole, ...single]) {
      try {
        const reading = settings.read(setting)
        // The interface has gone or has no IPv6.
        const is = await (setting === whole ? reading : reading.catch(unlessAbsent))
        if (is !== '0') continue
        if (family === 6) await believe()
        await settings.write(setting, '1')
        restored.push(sysctlName(setting))
      } catch (thrown) {
        errors.push(textOf(sysctlName(setting), thrown))
      }
    }
  }
  // Uplinks may have been added since. An error here does not affect forwarding.
  if (wanted.includes(6) && (await trustsRouters(settings))) await believe().catch(() => undefined)
  return { restored, error: errors.join('; ') }
}

function textOf(name: string, thrown: unknown): string {
  const code = codeOf(thrown)
  if (code === 'ENOENT') return `${name}: the kernel has no such protocol (ENOENT)`
  return `${name} cannot be set to 1 (${code})`
}

/** Everything that a container on the bridge could make the host accept: a default route, an address, or a redirect. */
const beliefs = [
  'ipv6 accept_ra',
  'ipv6 autoconf',
  'ipv6 accept_redirects',
  'ipv4 accept_redirects',
]

/** Returns true if the host may have accepted something from the bridge before. */
export async function distrustPorts(bridge: string, settings: Settings): Promise<boolean> {
  let believed = false
  for (const belief of beliefs) {
    const [family, name] = belief.split(' ')
    try {
      const changed = await ensure(settings, `net/${family}/conf/${bridge}/${name}`, '0')
      believed ||= changed && name === 'accept_ra'
    } catch {
      // The kernel has no IPv6, or /proc/sys is read-only in a container. `starling doctor` reports what remains open.
    }
  }
  return believed
}

/** The kernel never reads this setting. It shows later runs of the agent in this network namespace what was decided. */
const mark = 'net/ipv6/conf/all/accept_ra'

/**
 * With `accept_ra` = 1, a host that forwards IPv6 ignores router advertisements and would lose its default route. 2
 * means "even while forwarding". Must be called for all uplinks before forwarding is switched on.
 */
export async function keepTrustingRouters(
  uplinks: readonly string[],
  settings: Settings,
): Promise<void> {
  await ensure(settings, mark, '2')
  for (const link of uplinks) {
    const path = `net/ipv6/conf/${link}/accept_ra`
    // A link may disappear meanwhile. Any other error must prevent forwarding from being switched on.
    const is = await settings.read(path).catch(unlessAbsent)
    if (is === '1') await settings.write(path, '2').catch(unlessAbsent)
  }
}

/** True if the agent switched on IPv6 forwarding, so that new uplinks need the same setting. */
export const trustsRouters = async (settings: Settings): Promise<boolean> =>
  (await settings.read(mark).catch(() => '')) === '2'

/** Settings by their path below /proc/sys. */
export interface Settings {
  read(path: string): Promise<string>
  write(path: string, value: string): Promise<void>
}

const root = '/proc/sys/'

/** Replaced in a dry run. */
export const kernelSettings: Settings = {
  read: async (path) => (await readFile(root + path, 'utf8')).trim(),
  write: (path, value) => writeFile(root + path, value),
}

/** Writes the setting only if it differs. Returns true if it did. */
export async function ensure(settings: Settings, path: string, value: string): Promise<boolean> {
  if ((await settings.read(path)) === value) return false
  await settings.write(path, value)
  return true
}
