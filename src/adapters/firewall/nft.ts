/**
 * Lets versions of nft share a host. From 1.1.2 on, nft stores a note with each set that it declares by `type`, and
 * earlier versions crash when they read that note, whichever table they were asked about. A map inside a rule gets
 * that note too, so our rules must have none.
 */

import { nftCrash } from '../../core/text/nft-crash.ts'

export type Words = readonly [string, ...string[]]

export interface Outcome {
  /** As a shell gives it: 128 and more for a signal. */
  readonly exitCode: number
  readonly stdout: string
  readonly stderr: string
}

type Execute = (words: Words, input: string) => Promise<Outcome>

export const crashExitCode = 139

/** Only starling's image has the second. Its `nft` is the old one, whose sets every version can read. */
let program: 'nft' | 'nft-newer' = 'nft'
let isNewer: boolean | undefined

/** `execute` must resolve after a crash too. */
export async function attemptNft(
  execute: Execute,
  args: readonly string[],
  input: string,
): Promise<Outcome> {
  const used = program
  const declaresSets = declaration.test(input)
  if (declaresSets && used === 'nft') isNewer ??= await isNewerNft(execute, used)
  const script = declaresSets && (used !== 'nft' || isNewer) ? withTypeof(input) : input
  let outcome = await execute([used, ...args], script)
  // Old versions open /dev/stdin by name. That works for a pipe, but Node gives its children sockets.
  if (outcome.stderr.includes('Could not open file "/dev/stdin"'))
    outcome = await execute(['sh', '-c', 'cat | "$@"', 'sh', used, ...args], script)
  if (outcome.exitCode !== crashExitCode || (await isNewerNft(execute, used))) return outcome
  // The operator may now upgrade it.
  isNewer = undefined
  if (!(await isNewerNft(execute, 'nft-newer').catch(() => false)))
    return { ...outcome, stderr: nftCrash.cause }
  // There is no way back, because each crash leaves a line in the kernel's log, and perhaps a core dump.
  program = 'nft-newer'
  return attemptNft(execute, args, input)
}

async function isNewerNft(execute: Execute, name: string): Promise<boolean> {
  const { stdout } = await execute([name, '--version'], '')
  const [major = 0, minor = 0, patch = 0] = stdout.match(/\d+/g)?.map(Number) ?? []
  return (major - 1 || minor - 1 || patch - 2) >= 0
}

const declaration = /(?<=(?:^|\s)(?:set|map) [^{\n]+\{ )type [^;]+/

/** For each data type, an expression of that type. nft 1.0.6 can read all such sets, and 0.9.8 all but maps to verdicts. */
const expressions: ReadonlyMap<string, string> = new Map([
  ['type', 'typeof'],
  ['ipv4_addr', 'ip saddr'],
  ['ipv6_addr', 'ip6 saddr'],
  ['ether_addr', 'ether saddr'],
  ['ifname', 'iifname'],
  ['inet_service', 'th dport'],
  ['nf_proto', 'meta nfproto'],
])

const withTypeof = (script: string): string =>
  script.replace(new RegExp(declaration, 'g'), (types) =>
    types.replace(/\w+/g, (word) => expressions.get(word) ?? word),
  )
