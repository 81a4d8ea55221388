/** Finds out whether `firewall-cmd --reload` would change anything but starling's own rules. */

import { existsSync } from 'node:fs'
import { isStarlingBridgeName } from '../../../core/text/device-names.ts'
import { errorMessageOf } from '../../../ports/errors.ts'
import { isDockersForwardRule, isJumpToDocker } from '../docker/bridges.ts'
import { dumpIptablesVariants, parseIptablesTable } from '../iptables-variants.ts'
import { firstErrorLine, runSlowProgram } from '../program.ts'
import type { FrontendRule } from './frontend.ts'

/**
 * Describes the first such change, or returns undefined. A reload replaces the running configuration with the permanent
 * one, so a difference in either direction counts. `own` are the rules that starling has added to only one of them.
 */
export async function findWhatReloadWouldLose(
  own: readonly FrontendRule[],
): Promise<string | undefined> {
  try {
    const [running, saved, defaultZone] = await Promise.all([
      listSettings([]),
      listSettings(['--permanent']),
      firewallCmd('--get-default-zone'),
    ])
    const loss =
      findDifference({ running, saved }, own, defaultZone) ?? (await findFlushedRule(running))
    return loss && `firewall-cmd --reload would ${loss}`
  } catch (thrown) {
    return `what firewall-cmd --reload would discard is unknown (${errorMessageOf(thrown)})`
  }
}

/** One value of a zone, a policy, an ipset or the direct interface. */
export interface FirewalldSetting {
  readonly owner: string
  readonly key: string
  readonly value: string
}

/** Parses the output of `--list-all-zones`, `--list-all-policies` or `--info-ipset`. */
export function parseFirewalldListing(type: string, text: string): FirewalldSetting[] {
  return text.split(/\n(?=\S)/).flatMap((block) => {
    const owner = `${type} ${block.trim().split(/\s/)[0]}`
    return [...block.matchAll(/^ +([\w -]+):(.*)((?:\n\t.*)*)/gm)].flatMap(
      ([, key = '', words = '', lines = '']) =>
        [...(words.match(/\S+/g) ?? []), ...(lines.match(/[^\t\n]+/g) ?? [])].map((value) => ({
          owner,
          key,
          value: value.replaceAll('"', '').trim(),
        })),
    )
  })
}

export function findDifference(
  { running, saved }: Record<'running' | 'saved', readonly FirewalldSetting[]>,
  own: readonly FrontendRule[],
  defaultZone: string,
): string | undefined {
  const ownItems = own.flatMap((rule) =>
    rule.kind === 'firewalld'
      ? `${rule.type} ${rule.name === '-' ? defaultZone : rule.name} ${rule.item.replace(/^.*?=/, '')}`
      : [],
  )
  const onlyIn = (here: readonly FirewalldSetting[], there: readonly FirewalldSetting[]) => {
    const texts = new Set(there.map(describe))
    const owners = new Set(there.map(({ owner }) => owner))
    return here.filter((setting) => {
      const { owner, key, value } = setting
      // starling creates these, and an earlier command may have done so without a reload.
      const isPending = /^\w+ (starling|docker$)/.test(owner) && !owners.has(owner)
      const isOwn = (isPending && !ruleKeys.includes(key)) || ownItems.includes(`${owner} ${value}`)
      return !texts.has(describe(setting)) && !isOwn && !isBoundByItsProgram(setting)
    })
  }
  // An interface without a zone is in the default zone too.
  const [lost] = onlyIn(running, saved).filter(
    ({ owner, key }) => key !== 'interfaces' || owner !== `zone ${defaultZone}`,
  )
  // firewalld does not list the entries of a set with a timeout.
  const timed = running.find(({ key, value }) => key === 'options' && /^timeout=[1-9]/.test(value))
  if (timed) return `empty the ${timed.owner}`
  const [gained] = onlyIn(saved, running)
  if (lost) return `discard runtime changes (${describe(lost)})`
  return gained && `put into effect what is only permanent (${describe(gained)})`
}

const ruleKeys = [
  ...['interfaces', 'sources', 'services', 'ports', 'protocols'],
  ...['forward-ports', 'source-ports', 'icmp-blocks', 'rich rules'],
]

/** Docker and libvirt bind their bridges again after a reload. */
const isBoundByItsProgram = ({ owner, key, value }: FirewalldSetting): boolean =>
  key === 'interfaces' &&
  /^zone (docker$|libvirt)/.test(owner) &&
  (isStarlingBridgeName(value) || existsSync(`/sys/class/net/${value}/bridge`))

const describe = ({ owner, key, value }: FirewalldSetting): string => `${owner}, ${key}: ${value}`

async function listSettings(scope: readonly string[]): Promise<FirewalldSetting[]> {
  const list = (...options: string[]) => firewallCmd(...scope, ...options)
  const settings = [
    ...parseFirewalldListing('zone', await list('--list-all-zones')),
    ...parseFirewalldListing('policy', await list('--list-all-policies')),
  ]
  for (const name of (await list('--get-ipsets')).match(/\S+/g) ?? [])
    settings.push(...parseFirewalldListing('ipset', await list(`--info-ipset=${name}`)))
  for (const key of ['chains', 'rules', 'passthroughs'])
    for (const value of (await list('--direct', `--get-all-${key}`)).match(/.+/g) ?? [])
      settings.push({ owner: 'direct', key, value })
  return settings
}

/** Before version 2, and with any direct rule, a reload also empties iptables. Only Docker and starling fill it again. */
async function findFlushedRule(running: readonly FirewalldSetting[]): Promise<string | undefined> {
  const direct = running.filter(({ owner }) => owner === 'direct')
  const dumps = await Promise.all(([4, 6] as const).map((family) => dumpIptablesVariants(family)))
  const rules = dumps.flatMap(({ found }) =>
    found.flatMap(({ saveOutput }) => listLostRules(saveOutput)),
  )
  if (rules.length <= direct.filter(({ key }) => key !== 'chains').length) return undefined
  const flushes = direct.length > 0 || Number.parseInt(await firewallCmd('--version'), 10) < 2
  return flushes ? `discard rules of iptables (${rules[0]})` : undefined
}

/** Lists the rules of `iptables-save` that neither Docker nor starling would write again. */
export function listLostRules(saveOutput: string): string[] {
  const isDockers = isDockersForwardRule(parseIptablesTable(saveOutput, 'filter'))
  return (saveOutput.match(/^-A .*/gm) ?? []).filter(
    (rule) =>
      !isJumpToDocker(rule) &&
      !(rule.startsWith('-A FORWARD ') && isDockers(rule.slice('-A FORWARD '.length))) &&
      !restoredRulePatterns.some((pattern) => pattern.test(rule)),
  )
}

const restoredRulePatterns = [
  /^-A (DOCKER(-(FORWARD|BRIDGE|CT|INTERNAL|INGRESS|ISOLATION\S*))?|STARLING\S*) |-[jg] STARLING/,
  /^-A DOCKER-USER (-j RETURN|-m connmark --mark 0x8[23]\S+ -j ACCEPT)$/,
  /^-A POSTROUTING (-s \S+ ! -o (docker\w+|br-\w+)|-o \S+ -m addrtype --src-type LOCAL) -j MASQUERADE$/,
  // A container that calls its own published port.
  /^-A POSTROUTING -s (\S+) -d \1 -p \w+ -m \w+ --dport \d+ -j MASQUERADE$/,
  /^-A PREROUTING -d \S+ ! -i \S+ (-p \w+ -m \w+ --dport \d+ )?-j DROP$/,
]

async function firewallCmd(...options: string[]): Promise<string> {
  const result = await runSlowProgram(['firewall-cmd', ...options])
  if (result.exitCode !== 0) throw new Error(firstErrorLine(result))
  return result.stdout.trim()
}
