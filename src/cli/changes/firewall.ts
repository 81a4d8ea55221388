/** Opens what the host's firewall refuses, or tells the operator how to, and closes what is no longer needed. */

import {
  findUplinkAmong,
  readFirewallChains,
  readHostNetworks,
} from '../../adapters/doctor/firewall.ts'
import { firewalldReload } from '../../adapters/firewall/frontends/firewalld.ts'
import { findWhatReloadWouldLose } from '../../adapters/firewall/frontends/firewalld-reload.ts'
import type { FirewallStep, FrontendRule } from '../../adapters/firewall/frontends/frontend.ts'
import {
  type FirewallOpening,
  formatCommandLine,
  formatStep,
  listPossibleRules,
  planOpenings,
} from '../../adapters/firewall/frontends/plan-openings.ts'
import {
  changeFirewall,
  hasRule,
  withNamedZone,
  withRuntimeCopy,
} from '../../adapters/firewall/frontends/rules.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { firstErrorLine } from '../../adapters/firewall/program.ts'
import { findRefusals } from '../../adapters/firewall/refusals.ts'
import { stringifySetting } from '../../config/config.ts'
import { listFirewallNeeds } from '../../config/firewall-needs.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { describeFirewallNeed } from '../../core/kernel/firewall-needs.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'
import { CommandError } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'
import { guessHostAddresses } from '../up/host-networks.ts'
import type { Area, Host } from './area.ts'
import { type Change, type Entry, isEntry, keyOf, type Undo } from './entry.ts'

export const openFirewallFlag = '--open-firewall'

export const firewall = {
  findMissing,
  // One reload, at the end, takes all deleted zones and policies out of the running firewalld.
  findMade: async (_host, recorded) =>
    recorded.toSorted((a, b) => Number(needsReload(a)) - Number(needsReload(b))),
  async selectUnwanted(host, made) {
    const site = siteOf(host)
    // What has served without `openForward` still does, and its replacement may not be open yet.
    const wanted = [site, { ...site, opens: false }]
      .flatMap((each) => listPossibleRules(needsOf(host), each))
      .map(purposeOf)
    return made.filter(isRule).filter((rule) => !wanted.includes(purposeOf(rule)))
  },
} satisfies Area

const isRule = (undo: Undo): undo is Entry<'ufw' | 'firewalld'> =>
  isEntry(undo) && (undo.kind === 'ufw' || undo.kind === 'firewalld')

const needsReload = (entry: Entry): boolean =>
  entry.kind === 'firewalld' && entry.scope === 'runtime' && entry.item === 'itself'

/** A port serves its need in whichever zone the firewall had to have it. */
function purposeOf(rule: FrontendRule): string {
  if (rule.kind === 'ufw') return keyOf(rule)
  const isInZone = rule.type === 'zone' && rule.item !== 'itself'
  return keyOf({ ...rule, scope: 'any', name: isInZone ? 'any' : rule.name })
}

async function findMissing(host: Host, recorded: readonly Entry[]): Promise<Change[]> {
  if (!opensFirewall(host)) return []
  const commands = (await findOpenings(host)).flatMap(({ steps }) => steps.filter(isCommand))
  const own = recorded.filter(isRule)
  const loss =
    commands.some(({ words }) => words === firewalldReload) && (await findWhatReloadWouldLose(own))
  if (loss) host.steps.print('warning', `opened nothing: ${loss}`)
  const changes: Change[] = []
  for (const { words, adds = [] } of loss ? [] : commands) {
    const line = formatCommandLine(words)
    const entries = (await Promise.all(adds.map(withNamedZone))).flatMap(withRuntimeCopy)
    own.push(...entries)
    const run = async () => {
      // Another program may have changed the firewall during the commands before this one.
      const lateLoss = words === firewalldReload && (await findWhatReloadWouldLose(own))
      const result = lateLoss
        ? { exitCode: 1, stdout: '', stderr: lateLoss }
        : await changeFirewall(words)
      if (result.exitCode === 0 || /ALREADY_|NAME_CONFLICT/.test(result.stderr)) return
      const cause = `${line} failed (${firstErrorLine(result)})`
      throw new CommandError(
        'firewall-not-opened',
        `${cause}: fix that, and run this command again`,
      )
    }
    changes.push({ subject: 'firewall', action: ['run', line], run, entries })
  }
  return changes
}

/** Prints the commands for what is still refused. */
export async function adviseOnFirewall(host: Host): Promise<void> {
  const { mayOpenFirewall, steps } = host
  const openings = await findOpenings(host)
  if (mayOpenFirewall && !canOpen(host) && openings.some((each) => each.steps.some(isCommand)))
    steps.print(
      'warning',
      `${openFirewallFlag} has no effect, because a container cannot run the host's programs`,
    )
  for (const opening of openings) printOpening(opening, canOpen(host) && !mayOpenFirewall, steps)
}

/** Leaves out the openings whose commands have all been run or printed. */
async function findOpenings(host: Host): Promise<FirewallOpening[]> {
  const { loaded, features, mayOpenFirewall, steps } = host
  const chains = await readFirewallChains(listOwnNftTables(features))
  if (!chains.isKnown) {
    const warning = `cannot read the firewall (${chains.why}): ${chains.fix}`
    if (mayOpenFirewall && !steps.reported.some(({ text }) => text === warning))
      steps.print('warning', warning)
    return []
  }
  const site = {
    ...siteOf(host),
    uplink: findUplinkAmong(await guessHostAddresses(loaded.config)),
    networks: readHostNetworks(),
  }
  const openings: FirewallOpening[] = []
  for (const opening of planOpenings(findRefusals(chains.value, needsOf(host), site), site)) {
    const open = opensFirewall(host) ? await dropStepsInPlace(opening.steps) : opening.steps
    if (open.length === 0 || !open.map(formatStep).every((line) => steps.hasHandled(line)))
      openings.push({ ...opening, steps: open })
  }
  return openings
}

/** A rule that exists may be the operator's, and must then not get into the journal. */
async function dropStepsInPlace(steps: readonly FirewallStep[]): Promise<FirewallStep[]> {
  const missing: FirewallStep[] = []
  for (const step of steps) {
    const rules = isCommand(step) ? (step.adds ?? []) : []
    const found = await Promise.all(rules.map(hasRule)).catch((thrown) => {
      throw new CommandError(
        'firewall-not-opened',
        `cannot ask the firewall for its rules (${errorMessageOf(thrown)}): fix that, and run this command again`,
      )
    })
    if (rules.length === 0 || found.includes(false)) missing.push(step)
  }
  return missing
}

const needsOf = ({ loaded, features }: Host) =>
  listFirewallNeeds(loaded.settings.map(stringifySetting), features)

function siteOf({ loaded: { config } }: Host) {
  const pools = config.pools.map(({ prefix }) => prefix)
  return {
    bridge: config.bridge,
    pools,
    subnets: pools,
    opens: config.firewall?.opensForwarding === true,
    peers: config.seeds.flatMap((seed) => parseAddress(parseSeedEndpoint(seed)?.host ?? '') ?? []),
  }
}

const canOpen = ({ service }: Host): boolean => service?.canRunHostPrograms !== false

const opensFirewall = (host: Host): boolean => host.mayOpenFirewall && canOpen(host)

const isCommand = (step: FirewallStep) => step.type === 'command'

function printOpening(opening: FirewallOpening, offersFlag: boolean, steps: StepReporter): void {
  const { firewall, refusals } = opening
  const refused = [...new Set(refusals.map(({ need }) => describeFirewallNeed(need)))].join(', ')
  if (opening.steps.length === 0) {
    const fix = 'remove that rule, or accept the traffic before it'
    steps.print('firewall', `${firewall} refuses ${refused}: ${refusals[0]?.rule} -> ${fix}`)
    return
  }
  const remarks = opening.steps.flatMap((step) => (step.type === 'manual' && step.remark) || [])
  const orFlag = offersFlag && opening.steps.every(isCommand) ? `, or add ${openFirewallFlag}` : ''
  const sentences = [`${firewall} refuses ${refused}.`, ...new Set(remarks)]
  steps.print('firewall', `${sentences.join(' ')} Run these commands${orFlag}:`)
  steps.printCommands(opening.steps.map(formatStep))
}
