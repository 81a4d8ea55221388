/** Reads what this process may do and what the kernel supports. */

import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { release } from 'node:os'
import { promisify } from 'node:util'
import { gunzip } from 'node:zlib'
import { hasNetAdmin } from '../host/abilities.ts'
import { type Fact, known, textOf, unknown } from './fact.ts'

export const readNetAdmin = async (): Promise<Fact<boolean>> =>
  existsSync('/proc/self/status')
    ? known(hasNetAdmin())
    : unknown('/proc does not show capabilities', 'mount /proc')

/** Parts of the kernel by module name, with the options that enable them. */
const parts = {
  bridge: ['BRIDGE'],
  veth: ['VETH'],
  nf_tables: ['NF_TABLES'],
  nft_masq: ['NFT_MASQ'],
  // Each of them serves one variant of iptables.
  ip_tables: ['NFT_COMPAT', 'IP_NF_IPTABLES_LEGACY', 'IP_NF_IPTABLES'],
} as const

export type KernelPart = keyof typeof parts

/** `unknown`: neither the kernel's configuration nor its modules are visible. */
export type Presence = 'there' | 'absent' | 'unknown'

export async function readKernel(): Promise<Readonly<Record<KernelPart, Presence>>> {
  const config = await readConfig()
  const directory = `/lib/modules/${release()}`
  const modules = await Promise.all(
    ['modules.dep', 'modules.builtin'].map((name) => textOf(`${directory}/${name}`)),
  )
  const presence = async (part: KernelPart): Promise<[KernelPart, Presence]> => {
    const values = parts[part].map((option) =>
      config === undefined ? undefined : (config.get(option) ?? 'n'),
    )
    const isLoaded = (await textOf(`/sys/module/${part}/initstate`)) === 'live'
    if (values.includes('y') || isLoaded) return [part, 'there']
    const file = new RegExp(`/${part.replaceAll('_', '[_-]')}[.]ko`, 'm')
    if (modules.some((list) => list !== undefined && file.test(list))) return [part, 'there']
    const isRuledOut =
      config === undefined ? modules[0] !== undefined : values.every((each) => each === 'n')
    return [part, isRuledOut ? 'absent' : 'unknown']
  }
  const found = await Promise.all((Object.keys(parts) as KernelPart[]).map(presence))
  return Object.fromEntries(found) as Record<KernelPart, Presence>
}

/** Returns the options that are set, or undefined if the configuration is not visible. */
async function readConfig(): Promise<ReadonlyMap<string, string> | undefined> {
  for (const read of [
    async () => (await promisify(gunzip)(await readFile('/proc/config.gz'))).toString('latin1'),
    async () => readFile(`/boot/config-${release()}`, 'latin1'),
  ]) {
    try {
      const lines = (await read()).matchAll(/^CONFIG_([A-Z0-9_]+)=([ym])$/gm)
      return new Map([...lines].map(([, option = '', value = '']) => [option, value]))
    } catch {
      // Missing or unreadable. The next source may work.
    }
  }
  return undefined
}
