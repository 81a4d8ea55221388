/**
 * Lets different nft versions coexist on one host.
 *
 * Since 1.1.2, nft stores extra metadata with each set that is declared with `type`. Older versions crash on that
 * metadata, even when listing an unrelated table. For newer versions, our scripts are therefore rewritten to use
 * `typeof`. Our rules also avoid anonymous maps, which get the same metadata.
 */

import { nftCrashMessage } from '../../core/text/nft-crash.ts'

export type CommandLine = readonly [string, ...string[]]

export interface ProgramResult {
  /** Follows the shell convention: 128 plus the signal number if the program was killed. */
  readonly exitCode: number
  readonly stdout: string
  readonly stderr: string
}

type Execute = (commandLine: CommandLine, input: string) => Promise<ProgramResult>

export const segfaultExitCode = 139

/**
 * The nft binary in use. starling's container image ships two binaries. The default, `nft`, is deliberately old, so
 * that the host's own nft can read our sets whatever its version. `nft-newer` is the fallback if `nft` crashes.
 */
let nftBinary: 'nft' | 'nft-newer' = 'nft'
let isDefaultNftNewer: boolean | undefined

/** `execute` must resolve even if the program crashes. */
export async function runNftWithFallback(
  execute: Execute,
  args: readonly string[],
  input: string,
): Promise<ProgramResult> {
  const used = nftBinary
  const declaresSets = setTypePattern.test(input)
  if (declaresSets && used === 'nft') isDefaultNftNewer ??= await isNewerNft(execute, used)
  const script =
    declaresSets && (used !== 'nft' || isDefaultNftNewer) ? convertToTypeof(input) : input
  let outcome = await execute([used, ...args], script)
  // Old nft versions open /dev/stdin by name, which fails because Node gives its children a socket as stdin. Retry
  // through `cat`, so that stdin is a pipe.
  if (outcome.stderr.includes('Could not open file "/dev/stdin"'))
    outcome = await execute(['sh', '-c', 'cat | "$@"', 'sh', used, ...args], script)
  if (outcome.exitCode !== segfaultExitCode || (await isNewerNft(execute, used))) return outcome
  // nft has crashed because it is too old. Check its version again next time, in case the operator upgrades it.
  isDefaultNftNewer = undefined
  if (!(await isNewerNft(execute, 'nft-newer').catch(() => false)))
    return { ...outcome, stderr: nftCrashMessage.cause }
  // All later calls use it too, because each crash leaves a line in the kernel log, and possibly a core dump.
  nftBinary = 'nft-newer'
  return runNftWithFallback(execute, args, input)
}

async function isNewerNft(execute: Execute, name: string): Promise<boolean> {
  const { stdout } = await execute([name, '--version'], '')
  const [major = 0, minor = 0, patch = 0] = stdout.match(/\d+/g)?.map(Number) ?? []
  return (major - 1 || minor - 1 || patch - 2) >= 0
}

const setTypePattern = /(?<=(?:^|\s)(?:set|map) [^{\n]+\{ )type [^;]+/

/**
 * Converts an nftables set declaration to its `typeof` form, which old versions of nft can list: for example, `type
 * ipv4_addr` becomes `typeof ip saddr`. (nft 0.9.8 still cannot list verdict maps.)
 */
const typeofReplacements: ReadonlyMap<string, string> = new Map([
  ['type', 'typeof'],
  ['ipv4_addr', 'ip saddr'],
  ['ipv6_addr', 'ip6 saddr'],
  ['ether_addr', 'ether saddr'],
  ['ifname', 'iifname'],
  ['inet_service', 'th dport'],
  ['nf_proto', 'meta nfproto'],
])

const convertToTypeof = (script: string): string =>
  script.replace(new RegExp(setTypePattern, 'g'), (types) =>
    types.replace(/\w+/g, (word) => typeofReplacements.get(word) ?? word),
  )
