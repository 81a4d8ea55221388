/** Runs the agent's firewall adapter, and the commands of `--open-firewall`, for the host of `network.ts`. */

import assert from 'node:assert/strict'
import { readFirewallChains } from '../../../src/adapters/doctor/firewall.ts'
import {
  type ChainsByFamily,
  evaluateChains,
  isOnForwardingPath,
} from '../../../src/adapters/firewall/evaluate-chains.ts'
import { createFirewall } from '../../../src/adapters/firewall/firewall.ts'
import {
  formatCommandLine,
  planOpenings,
} from '../../../src/adapters/firewall/frontends/plan-openings.ts'
import { commandToRemove } from '../../../src/adapters/firewall/frontends/rules.ts'
import { runProgram } from '../../../src/adapters/firewall/program.ts'
import { findRefusals } from '../../../src/adapters/firewall/refusals.ts'
import { NftablesListener } from '../../../src/adapters/netlink/nftables-listener.ts'
import type { FirewallNeed, FirewallSite } from '../../../src/core/kernel/firewall-needs.ts'
import type { DesiredForwardRules } from '../../../src/core/kernel/resources.ts'
import type { ForwardTableState } from '../../../src/core/kernel/tables/forward.ts'
import { families } from '../../../src/core/kernel/tables/table.ts'
import { classifyForwardedPacket } from '../../../src/core/paths/explain/classify-forwarded.ts'
import type { FirewallVerdict, Packet } from '../../../src/core/paths/explain/lookup.ts'
import { starlingNftTables } from '../../all-features.ts'
import { realClock } from '../../cli/fake-agent.ts'
import { addressOf, inBothFamilies, sh } from './network.ts'

const pools = inBothFamilies('10.48.0.0/16')
const subnets = inBothFamilies('10.48.0.0/24')

export const usualRules: DesiredForwardRules = {
  opens: true,
  allowFrom: undefined,
  bridge: 'starling0',
  relay: undefined,
  pools: pools.map((prefix) => ({ prefix, subnetLength: prefix.family === 4 ? 24 : 64 })),
  poolRanges: pools,
  subnets,
  activeSubnets: subnets,
  announced: [],
  remoteSubnets: inBothFamilies('10.48.1.0/24', '10.48.2.0/24'),
  cluster: inBothFamilies('10.0.1.2/32', '10.48.1.0/24', '10.48.2.0/24'),
  uplinks: ['eth0', 'starling-x'],
  links: ['docker0', 'eth0', 'eth1', 'starling-x', 'starling0', 'wg0'],
}

const site: FirewallSite = {
  bridge: 'starling0',
  pools,
  subnets,
  opens: true,
  uplink: { name: 'eth0', address: addressOf('host', 4) },
  peers: families.map((family) => addressOf('peer', family)),
  networks: inBothFamilies('10.0.9.0/24').map((prefix) => ({ link: 'wg0', prefix })),
}

export interface AgentReport {
  /** The rules that `status` names. */
  readonly namedRules: readonly string[]
  readonly table: ForwardTableState | undefined
}

export interface RunningAgent extends AsyncDisposable {
  /** Lets the adapter write its rules until nothing changes. Undefined removes the rules. */
  settle(desired: DesiredForwardRules | undefined): Promise<AgentReport>
}

export function startAgent({ expectsDocker = false } = {}): RunningAgent {
  const writes: string[] = []
  const options = { name: 'starling', ownTables: starlingNftTables, clock: realClock }
  const firewall = createFirewall({
    ...options,
    expectsDocker,
    listen: (handlers) => new NftablesListener(handlers),
    write(words, input = '') {
      writes.push(input)
      return runProgram(words, input)
    },
  })
  async function settle(desired: DesiredForwardRules | undefined): Promise<AgentReport> {
    // Removing a saved copy of our chains can make a table readable for iptables again, which takes a second round.
    for (let round = 1; round === 1 || writes.splice(0).length > 0; round += 1) {
      const { error } = await firewall.reconcile({ resource: 'opening', desired })
      assert.equal(error, undefined, `${error}\n${writes.at(-1)}`)
      assert.ok(round < 3 || writes.length === 0, `the agent keeps writing:\n${writes.join('\n')}`)
    }
    const request = desired && { site, needs: needsOf(desired), links: desired.uplinks, outer: [] }
    // A second adapter surveys, because the first would list a large ruleset again only after a pause.
    const surveyor = createFirewall(options)
    await using _surveyor = { [Symbol.asyncDispose]: surveyor.stop }
    const { findings } = await surveyor.reconcile({ resource: 'survey', desired: request })
    const { blockage, filteringRules = [], dockerRules = [] } = findings ?? {}
    return {
      namedRules: [...(blockage ? [blockage.rule] : []), ...filteringRules, ...dockerRules],
      table: firewall.lastWrittenTables().forward,
    }
  }
  return { settle, [Symbol.asyncDispose]: firewall.stop }
}

/** Starts the adapter, lets it settle, and stops it. */
export async function runAgent(desired: DesiredForwardRules | undefined): Promise<AgentReport> {
  await using agent = startAgent()
  return await agent.settle(desired)
}

export const needsOf = ({ allowFrom = [] }: DesiredForwardRules): FirewallNeed[] => [
  { kind: 'forwarding' },
  ...allowFrom.map((from) => ({ kind: 'listed', from }) as const),
]

/** Runs the commands of `up --open-firewall`, and returns the script with which `down` undoes them. */
export async function openFirewall(
  needs: readonly FirewallNeed[],
  host: { readonly hasDocker: boolean },
): Promise<string> {
  const commands = planOpenings(findRefusals(await readChains(), needs, site), site, host)
    .flatMap(({ steps }) => steps)
    .filter((step) => step.type === 'command')
  for (const { words } of commands) sh(formatCommandLine(words))
  const undos = commands.flatMap(({ adds = [] }) => adds.map(commandToRemove)).reverse()
  const reloads = commands.map(({ words }) => words).filter((words) => words.includes('--reload'))
  return [...undos, ...reloads].map(formatCommandLine).join('\n')
}

/** Returns a function that judges a packet as `starling explain` does. */
export async function startExplaining({
  table,
}: AgentReport): Promise<(packet: Packet) => FirewallVerdict> {
  const chains = await readChains()
  return (packet) => {
    const mark = classifyForwardedPacket(packet, table)
    const own = chains.get(packet.family)?.filter(isOnForwardingPath) ?? []
    return typeof mark === 'object' ? mark : evaluateChains(own, { ...packet, mark })
  }
}

async function readChains(): Promise<ChainsByFamily> {
  const chains = await readFirewallChains(starlingNftTables)
  assert.ok(chains.isKnown)
  return chains.value
}
