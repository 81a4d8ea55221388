/**
 * Finds the missing kernel modules that made a firewall rule fail. For each suspected module, it submits a small test
 * rule, which makes the kernel load the module if it can. This also works for built-in modules and inside a container.
 */

import { existsSync } from 'node:fs'
import { release } from 'node:os'
import { flattenTableParts } from '../../core/kernel/tables/parts.ts'
import type { NftTableContents } from '../../core/kernel/tables/table.ts'
import { formatMissingModules } from '../../core/text/kernel-modules.ts'
import { runProgramAllowingNonzeroExit } from './program.ts'

interface Probe {
  /** Matches the text of nftables rules that need the kernel module being probed. */
  readonly rulePattern: RegExp
  readonly family?: 'bridge'
  /** Needs only the probed module and its dependencies. */
  readonly chainBody: string
  /** Declares what the chain refers to. */
  readonly objects?: string
}

const flowtable = 'flowtable probe { hook ingress priority 0; };'

const probes = {
  nft_chain_nat: { rulePattern: /^type nat /m, chainBody: 'type nat hook postrouting priority 0' },
  nft_ct: { rulePattern: /\b(ct |notrack)/, chainBody: 'ct state new' },
  nft_masq: { rulePattern: /\bmasquerade$/m, chainBody: 'masquerade' },
  nft_nat: { rulePattern: /\b[sd]nat ip/, chainBody: 'snat ip to 192.0.2.1' },
  nft_fib_inet: { rulePattern: /\bfib /, chainBody: 'fib saddr type local' },
  nft_numgen: { rulePattern: /\bnumgen /, chainBody: 'numgen random mod 2 == 0' },
  nft_reject_inet: { rulePattern: /\breject\b/, chainBody: 'reject' },
  // This module can be missing only before Linux 5.17. Later kernels build counters into nf_tables.
  nft_counter: { rulePattern: /\bcounter\b/, chainBody: 'counter' },
  nf_flow_table_inet: { rulePattern: /\bflow add /, chainBody: '', objects: flowtable },
  nft_flow_offload: {
    rulePattern: /\bflow add /,
    chainBody: 'flow add @probe',
    objects: flowtable,
  },
  nft_meta_bridge: {
    rulePattern: /^frames$/m,
    family: 'bridge',
    chainBody: 'type filter hook forward priority 0; meta mark 1',
  },
} satisfies Record<string, Probe>

/** Matches the errors that nft and iptables print when the kernel lacks a feature. */
const missingFeaturePattern =
  /No such file or directory|not supported|(initialization failed|generation id): Invalid argument/

/** Returns a message that names the missing modules, or else `error` itself. */
export async function explainMissingModules(
  error: string,
  contents: () => NftTableContents | undefined,
): Promise<string> {
  if (!missingFeaturePattern.test(error)) return error
  const table = contents()
  const modules = await findMissingModules(error, table ? formatRules(table) : '')
  return modules.length > 0 ? formatMissingModules({ release: release(), modules }) : error
}

async function findMissingModules(error: string, rules: string): Promise<string[]> {
  // Name both nft_compat and the iptables extension's own module, because iptables prints the same error whichever is
  // missing.
  const extension = /Extension (\w+) revision/.exec(error)?.[1]
  if (extension) return [`nft_compat or xt_${extension}`]
  if (await isRejectedByKernel({ chainBody: '' })) return ['nf_tables']
  const missing: string[] = []
  for (const [module, probe] of Object.entries(probes))
    if (probe.rulePattern.test(rules) && (await isRejectedByKernel(probe))) missing.push(module)
  const isSuspect = missing.some((module) => module === 'nft_ct' || module === 'nft_chain_nat')
  return isSuspect && (await lacksConntrack()) ? ['nf_conntrack', ...missing] : missing
}

/**
 * True if the nf_conntrack module is missing. Submits test rules to make the kernel load the module, then looks for
 * the module's sysctl. A rejection of the rules is ignored, because a different missing module could cause it.
 */
async function lacksConntrack(): Promise<boolean> {
  await Promise.all([probes.nft_ct, probes.nft_chain_nat].map(isRejectedByKernel))
  return !existsSync('/proc/sys/net/netfilter/nf_conntrack_max')
}

/** Tests a chain with `nft --check`, which sends it to the kernel without committing it. */
async function isRejectedByKernel({
  family,
  chainBody,
  objects = '',
}: Omit<Probe, 'rulePattern'>): Promise<boolean> {
  const script = `table ${family ?? 'inet'} starling-probe { ${objects} chain probe { ${chainBody && `${chainBody};`} }; }`
  const outcome = await runProgramAllowingNonzeroExit(['nft', '--check', script]).catch(
    () => undefined,
  )
  return outcome?.exitCode !== 0 && missingFeaturePattern.test(outcome?.stderr ?? '')
}

function formatRules(contents: NftTableContents): string {
  const lines = flattenTableParts(contents).chains.flatMap(({ base = '', rules }) => [
    base,
    ...rules,
  ])
  return [...lines, contents.frames ? 'frames' : ''].join('\n')
}
