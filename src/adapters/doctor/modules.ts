/** Determines from files which modules the kernel has or can load, without loading any. */

import { existsSync } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { release } from 'node:os'
import { promisify } from 'node:util'
import { gunzip } from 'node:zlib'
import { canSeeHostProcesses, tryReadText } from './fact.ts'

/** Maps each module to its kernel config option. */
const configOptionByModule = {
  bridge: 'BRIDGE',
  veth: 'VETH',
  vxlan: 'VXLAN',
  wireguard: 'WIREGUARD',
  br_netfilter: 'BRIDGE_NETFILTER',
  nf_conntrack: 'NF_CONNTRACK',
  nf_conntrack_netlink: 'NF_CT_NETLINK',
  nf_tables: 'NF_TABLES',
  nft_chain_nat: 'NFT_NAT',
  nft_nat: 'NFT_NAT',
  nft_masq: 'NFT_MASQ',
  nft_ct: 'NFT_CT',
  nft_fib_inet: 'NFT_FIB_INET',
  nft_meta_bridge: 'NFT_BRIDGE_META',
  nf_flow_table_inet: 'NF_FLOW_TABLE_INET',
  nft_flow_offload: 'NFT_FLOW_OFFLOAD',
  nft_compat: 'NFT_COMPAT',
  xt_mark: 'NETFILTER_XT_MARK',
  xt_conntrack: 'NETFILTER_XT_MATCH_CONNTRACK',
} as const

export type KernelModule = keyof typeof configOptionByModule

/**
 * A module's availability. `replaced` means that an upgrade removed the running kernel's module files, and `unknown`
 * that this process cannot see enough to tell.
 */
export type ModuleAvailability = 'there' | 'not-built' | 'not-installed' | 'replaced' | 'unknown'

export interface KernelModules {
  readonly release: string
  readonly modules: Readonly<Record<KernelModule, ModuleAvailability>>
}

/**
 * The contents of the files that show which kernel modules are available. A field is undefined if the corresponding
 * file cannot be read.
 */
export interface KernelModuleFiles {
  /** The kernel config options that are enabled. The value is `y` (built in) or `m` (module). */
  readonly config: ReadonlyMap<string, string> | undefined
  /** This field and the next two hold the text of /proc/modules, modules.dep and modules.builtin. */
  readonly loaded: string | undefined
  readonly installed: string | undefined
  readonly builtIn: string | undefined
  readonly hasOtherKernel: boolean
}

export async function readKernelModules(): Promise<KernelModules> {
  const directory = `/lib/modules/${release()}`
  const others = (await readdir('/lib/modules').catch(() => [])).filter((name) =>
    existsSync(`/lib/modules/${name}/modules.dep`),
  )
  const files: KernelModuleFiles = {
    config: await readConfig(),
    loaded: await tryReadText('/proc/modules'),
    installed: await tryReadText(`${directory}/modules.dep`),
    builtIn: await tryReadText(`${directory}/modules.builtin`),
    // If only another kernel version's modules are installed, the running kernel was probably replaced by an upgrade.
    // This does not apply in a container, whose image may have unrelated modules.
    hasOtherKernel: others.length > 0 && (await canSeeHostProcesses()),
  }
  return {
    release: release(),
    modules: availabilityByModule((module) => moduleAvailabilityOf(module, files)),
  }
}

export const availabilityByModule = (
  availabilityOf: (module: KernelModule) => ModuleAvailability,
): KernelModules['modules'] =>
  Object.fromEntries(
    Object.keys(configOptionByModule).map((name) => [name, availabilityOf(name as KernelModule)]),
  ) as KernelModules['modules']

export function moduleAvailabilityOf(
  module: KernelModule,
  files: KernelModuleFiles,
): ModuleAvailability {
  const { config, loaded = '', installed, builtIn } = files
  const value = config && (config.get(configOptionByModule[module]) ?? 'n')
  if (value === 'y') return 'there'
  const file = new RegExp(`/${module.replaceAll('_', '[_-]')}[.]ko`)
  const isLoaded = new RegExp(`^${module} `, 'm').test(loaded)
  if (isLoaded || file.test(`${installed}\n${builtIn}`)) return 'there'
  // A kernel with NF_TABLES_BRIDGE does not need `nft_meta_bridge`, so do not report that module as missing.
  if (module === 'nft_meta_bridge' && value === 'n' && config?.has('NF_TABLES_BRIDGE'))
    return 'there'
  if (value === 'n') return 'not-built'
  if (value === undefined && builtIn === undefined) return 'unknown'
  if (installed !== undefined) return 'not-installed'
  return files.hasOtherKernel ? 'replaced' : 'unknown'
}

async function readConfig(): Promise<ReadonlyMap<string, string> | undefined> {
  const options = [...Object.values(configOptionByModule), 'NF_TABLES_BRIDGE']
  for (const read of [
    async () =>
      (await promisify(gunzip)(await readFile('/proc/config.gz'), { chunkSize: 2 ** 19 })).toString(
        'latin1',
      ),
    async () => readFile(`/boot/config-${release()}`, 'latin1'),
  ]) {
    try {
      const lines = (await read()).matchAll(
        new RegExp(`^CONFIG_(${options.join('|')})=([ym])$`, 'gm'),
      )
      return new Map([...lines].map(([, option = '', value = '']) => [option, value]))
    } catch {
      // This copy of the kernel config is missing or unreadable, so try the next location.
    }
  }
  return undefined
}
