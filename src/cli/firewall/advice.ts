/** Tells the operator of `starling up` and `starling set` what the host's firewall refuses, or opens it on request. */

import {
  findUplinkAmong,
  readFirewallChains,
  readHostNetworks,
} from '../../adapters/doctor/firewall.ts'
import type { FirewallStep } from '../../adapters/firewall/frontends/frontend.ts'
import {
  type FirewallOpening,
  formatStep,
  planOpenings,
} from '../../adapters/firewall/frontends/plan-openings.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { findRefusals } from '../../adapters/firewall/refusals.ts'
import { stringifySetting } from '../../config/config.ts'
import { listFirewallNeeds } from '../../config/firewall-needs.ts'
import type { LoadedConfig } from '../../config/source.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { describeFirewallNeed, type FirewallSite } from '../../core/kernel/firewall-needs.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'
import type { CliFeatures } from '../feature.ts'
import type { Service } from '../service.ts'
import type { StepReporter } from '../step-reporter.ts'
import { guessHostAddresses } from '../up/host-networks.ts'
import { runFirewallSteps } from './opened-rules.ts'

export const openFirewallFlag = '--open-firewall'

export interface FirewallAdviceRequest {
  readonly loaded: LoadedConfig
  readonly features: CliFeatures
  readonly service: Service | undefined
  /** True if the operator has given `--open-firewall`. */
  readonly mayOpen: boolean
}

/** Opens the firewall if allowed, and prints the commands for the rest. */
export async function adviseOnFirewall(
  { loaded, features, service, mayOpen }: FirewallAdviceRequest,
  steps: StepReporter,
): Promise<void> {
  const { config } = loaded
  const needs = listFirewallNeeds(loaded.settings.map(stringifySetting), features)
  const pools = config.pools.map(({ prefix }) => prefix)
  const site: FirewallSite = {
    bridge: config.bridge,
    pools,
    subnets: pools,
    opens: config.firewall?.opensForwarding === true,
    uplink: findUplinkAmong(await guessHostAddresses(config)),
    networks: readHostNetworks(),
    peers: config.seeds.flatMap((seed) => parseAddress(parseSeedEndpoint(seed)?.host ?? '') ?? []),
  }
  const findOpenings = async (): Promise<FirewallOpening[]> => {
    const chains = await readFirewallChains(listOwnNftTables(features))
    if (chains.isKnown) return planOpenings(findRefusals(chains.value, needs, site), site)
    if (mayOpen) steps.print('warning', `cannot read the firewall (${chains.why}): ${chains.fix}`)
    return []
  }
  let openings = await findOpenings()
  const canOpen = service?.canRunHostPrograms !== false
  if (mayOpen && !canOpen && openings.some(canBeRun))
    steps.print(
      'warning',
      `${openFirewallFlag} has no effect, because a container cannot run the host's programs`,
    )
  if (mayOpen && canOpen && openings.some(canBeRun)) {
    for (const opening of openings) await runFirewallSteps(opening.steps, config, steps)
    openings = steps.isDryRun ? openings.filter((each) => !canBeRun(each)) : await findOpenings()
  }
  for (const opening of openings) printOpening(opening, canOpen && !mayOpen, steps)
}

const isCommand = ({ type }: FirewallStep): boolean => type === 'command'

const canBeRun = (opening: FirewallOpening): boolean => opening.steps.some(isCommand)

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
