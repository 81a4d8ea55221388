/** Opens what the host's firewall refuses, or tells the operator how to, and closes what is no longer needed. */

import {
  findUplinkAmong,
  readFirewallChains,
  readHostNetworks,
} from '../../adapters/doctor/firewall.ts'
import {
  firewalldReload,
  hasUnsavedFirewalldChanges,
} from '../../adapters/firewall/frontends/firewalld.ts'
import type { FirewallStep } from '../../adapters/firewall/frontends/frontend.ts'
import {
  type FirewallOpening,
  formatCommandLine,
  formatStep,
  listPossibleUndos,
  planOpenings,
} from '../../adapters/firewall/frontends/plan-openings.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { findRefusals } from '../../adapters/firewall/refusals.ts'
import { stringifySetting } from '../../config/config.ts'
import { listFirewallNeeds } from '../../config/firewall-needs.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { describeFirewallNeed } from '../../core/kernel/firewall-needs.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'
import { CommandError } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'
import { guessHostAddresses } from '../up/host-networks.ts'
import type { Area, Host } from './area.ts'
import type { Change, Undo } from './change.ts'
import { checkThatRuleExists, entriesToClose, isDeletion, reloadEntry } from './firewall-undo.ts'
import { runShellLine, UndoError } from './journal.ts'

export const openFirewallFlag = '--open-firewall'

export const firewall: Area = {
  findMissing,
  async findMade(_host, recorded) {
    const closings = recorded.filter(({ id }) => id !== reloadEntry.id)
    return closings.length < recorded.length ? [...closings, reload] : closings
  },
  async selectUnwanted(host, made) {
    // A port serves its need in whichever zone the firewall had to have it.
    const inAnyScope = (line: string) => line.replace(/ --permanent| --zone=\S+/g, '')
    const site = siteOf(host)
    // What has served without `openForward` still does, and its replacement may not be open yet.
    const possible = [site, { ...site, opens: false }]
      .flatMap((each) => listPossibleUndos(needsOf(host), each))
      .map(formatCommandLine)
    const wanted = new Set([reloadEntry.id, ...possible.map(inAnyScope)])
    const unwanted = made.filter(({ id }) => !wanted.has(inAnyScope(id)))
    // The journal's own reload stays, for the zones and policies that remain.
    const needsReload = unwanted.some(({ id }) => isDeletion(id))
    return needsReload ? [...unwanted, { ...reload, id: 'reload' }] : unwanted
  },
}

async function findMissing(host: Host): Promise<Change[]> {
  if (!opensFirewall(host)) return []
  const commands = (await findOpenings(host)).flatMap(({ steps }) => steps.filter(isCommand))
  if (commands.some(({ words }) => words === firewalldReload) && (await wouldReloadLoseChanges())) {
    host.steps.print('warning', `opened nothing: ${unsavedChangesText}`)
    return []
  }
  return commands.map(({ words, undo = [] }): Change => {
    const line = formatCommandLine(words)
    const run = async () => {
      const reason = await runShellLine(line)
      if (reason === undefined || /ALREADY_|NAME_CONFLICT/.test(reason)) return
      const fix = 'fix that, and run this command again'
      throw new CommandError('firewall-not-opened', `${line} failed (${reason}): ${fix}`)
    }
    return { subject: 'firewall', action: ['run', line], run, undo: undo.flatMap(entriesToClose) }
  })
}

const reload: Undo = {
  ...reloadEntry,
  async run(reportAs) {
    if (await wouldReloadLoseChanges())
      return reportAs(`starling's policies stay until you reload: ${unsavedChangesText}`)
    const reason = await runShellLine(reloadEntry.id)
    if (reason !== undefined) throw new UndoError(reason)
  },
}

/** If firewalld does not answer, the commands themselves report that. */
const wouldReloadLoseChanges = (): Promise<boolean> =>
  hasUnsavedFirewalldChanges().catch(() => false)

const unsavedChangesText =
  'firewall-cmd --reload would discard runtime changes that are not permanent'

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
    const undos = isCommand(step) && step.words !== firewalldReload ? (step.undo ?? []) : []
    const checks = undos.map((words) => `{ ${checkThatRuleExists(words)}; }`)
    if (checks.length === 0 || (await runShellLine(checks.join(' && '))) !== undefined)
      missing.push(step)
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
