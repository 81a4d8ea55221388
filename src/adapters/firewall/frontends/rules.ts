/** Queries and removes single rules of ufw and firewalld. */

import { globSync, statfsSync } from 'node:fs'
import { readFileOrEmpty } from '../config-files.ts'
import type { CommandLine, ProgramResult } from '../nft.ts'
import { firstErrorLine, runSlowProgram } from '../program.ts'
import { firewalldReload } from './firewalld.ts'
import { findWhatReloadWouldLose } from './firewalld-reload.ts'
import type { FirewalldRule, FrontendRule } from './frontend.ts'
import { formatCommandLine } from './plan-openings.ts'
import { ufwComment } from './ufw.ts'

/** True if the firewall has the rule, whoever has added it. Rejects if the firewall cannot tell. */
export async function hasRule(rule: FrontendRule): Promise<boolean> {
  if (rule.kind === 'ufw') {
    const result = await runSlowProgram(['ufw', 'show', 'added'])
    if (![0, 127].includes(result.exitCode)) throw new Error(firstErrorLine(result))
    return result.stdout
      .split('\n')
      .some((line) => line.replace(/ comment .*/, '') === `ufw ${rule.rule}`)
  }
  if (rule.scope === 'runtime' && !isFirewalldRunning()) return false
  const result = await runSlowProgram(alsoWhileStopped(firewalldCommand(rule, 'query')))
  if (result.exitCode === 0 || exitCodesForAbsent.includes(result.exitCode))
    return result.exitCode === 0
  throw new Error(firstErrorLine(result))
}

/** No, no such service, no such zone, no such program, and no such policy. */
const exitCodesForAbsent = [1, 101, 112, 127, 140]

/** ufw and firewalld rewrite their files in place, so on a full disk they could lose the operator's rules. */
export async function changeFirewall(words: CommandLine): Promise<ProgramResult> {
  const writesFiles = words[0] !== 'firewall-cmd' || words[1] === '--permanent'
  if (writesFiles && isDiskFull()) return { exitCode: 1, stdout: '', stderr: fullDiskText }
  return runSlowProgram(words)
}

function isDiskFull(): boolean {
  const { bfree, bsize } = statfsSync('/etc')
  return bfree * bsize < freeBytesMin
}

const freeBytesMin = 1_048_576
const fullDiskText = 'the disk of /etc is full'

export interface RuleRemoval {
  readonly line: string
  /** Calls `reportAs` if the rule must stay for the operator's sake. */
  run(reportAs: (text: string) => void): Promise<void>
}

/** Returns undefined if there is nothing to remove. */
export async function planRuleRemoval(rule: FrontendRule): Promise<RuleRemoval | undefined> {
  const by = (words: CommandLine, findObstacle?: () => Promise<string | undefined>) => ({
    line: formatCommandLine(words),
    async run(reportAs: (text: string) => void) {
      // starling's own rules have then stayed too, and would pass for the operator's.
      if (findObstacle && isDiskFull()) throw new Error(fullDiskText)
      const obstacle = await findObstacle?.()
      if (obstacle) return reportAs(obstacle)
      const result = await changeFirewall(alsoWhileStopped(words))
      if (result.exitCode !== 0) throw new Error(firstErrorLine(result))
    },
  })
  if (rule.kind === 'ufw') {
    // ufw lists some rules in other words than it was given, and does not mind deleting a rule that is missing.
    if ((await runSlowProgram(['ufw', '--version'])).exitCode === 127) return undefined
    return by(commandToRemove(rule))
  }
  if (!(await hasRule(rule))) return undefined
  if (rule.item !== 'itself') return by(commandToRemove(rule))
  const what = `the ${rule.type} ${rule.name}`
  if (rule.scope === 'permanent')
    return by(commandToRemove(rule), async () =>
      isUsedByOperator(rule) ? `kept ${what}, because rules of yours use it` : undefined,
    )
  return by(commandToRemove(rule), async () => {
    if (await hasRule({ ...rule, scope: 'permanent' })) return `kept ${what} in effect`
    const loss = await findWhatReloadWouldLose([])
    return loss && `${what} stays, empty, until you reload: ${loss}`
  })
}

export function commandToRemove(rule: FrontendRule): CommandLine {
  // With the comment, ufw spares the same rule if it is the operator's.
  if (rule.kind === 'ufw')
    return ['ufw', ...rule.rule.replace(/^(route )?/, '$1delete ').split(' '), ...ufwComment]
  // Only a reload takes a zone or a policy out of the running firewalld.
  const needsReload = rule.scope === 'runtime' && rule.item === 'itself'
  return needsReload ? firewalldReload : firewalldCommand(rule, 'remove')
}

/** A permanent rule takes effect by a reload, or by a second command. Either way, it has to be removed twice. */
export const withRuntimeCopy = (rule: FrontendRule): FrontendRule[] =>
  rule.kind === 'firewalld' && rule.scope === 'permanent'
    ? [rule, { ...rule, scope: 'runtime' }]
    : [rule]

/** Fills in the default zone's name, because the default may change before the rule is removed. */
export async function withNamedZone(rule: FrontendRule): Promise<FrontendRule> {
  if (rule.kind === 'ufw' || rule.name !== '-') return rule
  const { exitCode, stdout } = await runSlowProgram(['firewall-cmd', '--get-default-zone'])
  return exitCode === 0 ? { ...rule, name: stdout.trim() } : rule
}

export async function listRichRules(policy: FirewalldRule): Promise<FirewalldRule[]> {
  const words = ['firewall-cmd', '--permanent', `--policy=${policy.name}`] as const
  const { stdout } = await runSlowProgram(alsoWhileStopped([...words, '--list-rich-rules']))
  const rules = stdout.replaceAll('"', '').match(/^rule .*/gm) ?? []
  return rules.map((rule) => ({ ...policy, item: `rich-rule=${rule}` }))
}

function firewalldCommand(rule: FirewalldRule, verb: 'query' | 'remove'): CommandLine {
  const { scope, type, name, item } = rule
  const options =
    item === 'itself'
      ? [`--${verb === 'query' ? 'info' : 'delete'}-${type}=${name}`]
      : [...(name === '-' ? [] : [`--${type}=${name}`]), `--${verb}-${item}`]
  return ['firewall-cmd', ...(scope === 'permanent' ? ['--permanent'] : []), ...options]
}

const alsoWhileStopped = (words: CommandLine): CommandLine =>
  words[1] === '--permanent' && !isFirewalldRunning()
    ? ['firewall-offline-cmd', ...words.slice(2)]
    : words

/** `firewall-cmd --state` would wait ten seconds for a firewalld that is stopped. */
const isFirewalldRunning = (): boolean =>
  globSync('/proc/[0-9]*/comm').some((path) => readFileOrEmpty(path) === 'firewalld')

/**
 * starling's own rules are gone by now, so any other is the operator's. firewalld would also delete a zone that a policy
 * names, and then refuse its own configuration.
 */
function isUsedByOperator({ type, name }: FirewalldRule): boolean {
  const own = readFileOrEmpty(
    `/etc/firewalld/${type === 'zone' ? 'zones' : 'policies'}/${name}.xml`,
  )
  const namesIt = (path: string) => readFileOrEmpty(path).includes(`zone name="${name}"`)
  return (
    /<(rule|service|port|protocol|source|interface|masquerade|forward-port|icmp-block)/.test(own) ||
    (type === 'zone' && globSync('/etc/firewalld/policies/*.xml').some(namesIt))
  )
}
