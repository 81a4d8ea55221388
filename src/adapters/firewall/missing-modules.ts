/**
 * Finds the modules whose absence makes the kernel refuse a rule. It asks the kernel, which loads what it can, so the
 * answer also holds for built-in modules and in a container.
 */

import { existsSync } from 'node:fs'
import { release } from 'node:os'
import { joined } from '../../core/kernel/tables/parts.ts'
import type { TableContents } from '../../core/kernel/tables/table.ts'
import { lackText } from '../../core/text/kernel-modules.ts'
import { attempt } from './program.ts'

interface Probe {
  /** Matches the tables that need the module. */
  readonly use: RegExp
  readonly family?: 'bridge'
  /** A chain that needs no other module, apart from those that this one loads. */
  readonly chain: string
}

const probes = {
  nft_chain_nat: { use: /^type nat /m, chain: 'type nat hook postrouting priority 0' },
  nft_ct: { use: /\b(ct |notrack)/, chain: 'ct state new' },
  nft_masq: { use: /\bmasquerade$/m, chain: 'masquerade' },
  nft_nat: { use: /\b[sd]nat ip/, chain: 'snat ip to 192.0.2.1' },
  nft_fib_inet: { use: /\bfib /, chain: 'fib saddr type local' },
  nft_numgen: { use: /\bnumgen /, chain: 'numgen random mod 2 == 0' },
  nft_reject_inet: { use: /\breject\b/, chain: 'reject' },
  // A part of nf_tables since Linux 5.17.
  nft_counter: { use: /\bcounter\b/, chain: 'counter' },
  nft_meta_bridge: {
    use: /^frames$/m,
    family: 'bridge',
    chain: 'type filter hook forward priority 0; meta mark 1',
  },
} satisfies Record<string, Probe>

/** How nft and iptables word the kernel's errors for something that it does not know. */
const unknownToKernel =
  /No such file or directory|not supported|(initialization failed|generation id): Invalid argument/

/** Returns the error with its cause in place of nft's words, or unchanged if no module is known to be missing. */
export async function withMissingModules(
  error: string,
  contents: () => TableContents | undefined,
): Promise<string> {
  if (!unknownToKernel.test(error)) return error
  const table = contents()
  const modules = await missingModules(error, table ? textOf(table) : '')
  return modules.length > 0 ? lackText({ release: release(), modules }) : error
}

async function missingModules(error: string, rules: string): Promise<string[]> {
  // iptables prints the same for both.
  const extension = /Extension (\w+) revision/.exec(error)?.[1]
  if (extension) return [`nft_compat or xt_${extension}`]
  if (await isRefused({ chain: '' })) return ['nf_tables']
  const missing: string[] = []
  for (const [module, probe] of Object.entries(probes))
    if (probe.use.test(rules) && (await isRefused(probe))) missing.push(module)
  const isSuspect = missing.some((module) => module === 'nft_ct' || module === 'nft_chain_nat')
  return isSuspect && (await lacksConntrack()) ? ['nf_conntrack', ...missing] : missing
}

/** No rule asks for it directly, but either of these loads it. */
async function lacksConntrack(): Promise<boolean> {
  await Promise.all([probes.nft_ct, probes.nft_chain_nat].map(isRefused))
  return !existsSync('/proc/sys/net/netfilter/nf_conntrack_max')
}

/** A check goes to the kernel, but commits nothing. */
async function isRefused({ family, chain }: Omit<Probe, 'use'>): Promise<boolean> {
  const script = `table ${family ?? 'inet'} starling-probe { chain probe { ${chain && `${chain};`} }; }`
  const outcome = await attempt(['nft', '--check', script]).catch(() => undefined)
  return outcome?.exitCode !== 0 && unknownToKernel.test(outcome?.stderr ?? '')
}

function textOf(contents: TableContents): string {
  const lines = joined(contents).chains.flatMap(({ base = '', rules }) => [base, ...rules])
  return [...lines, contents.frames ? 'frames' : ''].join('\n')
}
