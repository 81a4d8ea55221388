/** Removes what an agent has left in the kernel: routes, devices and firewall rules. */

import { readProgramOutput } from '../../adapters/doctor/fact.ts'
import {
  clearForwardingMarker,
  findFirewallLeftovers,
  removeOwnFirewallRules,
} from '../../adapters/firewall/leftovers.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import type { Config } from '../../config/derived.ts'
import {
  firewallTableName,
  isStarlingBridgeName,
  tunnelDeviceName,
  wireguardDeviceNameFor,
} from '../../core/text/device-names.ts'
import { adviceIfNftCrashed } from '../../core/text/nft-crash.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { CommandError } from '../session.ts'
import type { Area, Host } from './area.ts'
import { checkThatPrints, commandThatOnlySays, shellLine, type Undo } from './change.ts'
import { UndoError } from './journal.ts'

export const agentTraces: Area = {
  async findMade(host, recorded) {
    const made: Undo[] = []
    const present = listAgentTraces(host.loaded.config)
    // The present protocol comes last, because the policy of FORWARD goes with its rules.
    const former = recorded.filter(({ id }) => !present.some((each) => each.id === id))
    for (const undo of [...former, ...present]) {
      const protocol = /^rules (\d+)$/.exec(undo.id)?.[1]
      made.push(...(protocol ? await findRules(host, Number(protocol), 'for-good') : [undo]))
    }
    return made
  },
  async selectUnwanted({ loaded: { config } }, made) {
    const wanted = [...listAgentTraces(config), removalOfNetfilterFlags(config.bridge)]
    return made.filter(({ id }) => !wanted.some((each) => each.id === id))
  },
}

export const listAgentTraces = ({ protocol, table, bridge }: Config): Undo[] => [
  ...[4, 6].map((family): Undo => {
    const routes = `proto ${protocol} table ${table}`
    return {
      id: `routes ${family} ${routes}`,
      subject: 'routes',
      action: ['remove', `the IPv${family} routes of protocol ${protocol}`],
      check: checkThatPrints(`ip -${family} route show ${routes}`),
      command: `ip -${family} route flush ${routes}`,
    }
  }),
  ...(isStarlingBridgeName(bridge) ? [removalOfBridge(bridge)] : []),
  ...[wireguardDeviceNameFor(protocol), tunnelDeviceName(protocol)].map(removalOfLink),
  removalOfRules(protocol),
]

/** For `starling down --rules-only`. */
export const findRulesAndTunnel = async (host: Host): Promise<Undo[]> => [
  removalOfLink(tunnelDeviceName(host.loaded.config.protocol)),
  ...(await findRules(host, host.loaded.config.protocol, 'until-next-start')),
]

async function findRules(
  { loaded: { config }, features, steps }: Host,
  protocol: number,
  duration: 'for-good' | 'until-next-start',
): Promise<Undo[]> {
  const name = firewallTableName(protocol)
  const ownTables = listOwnNftTables(features)
  const { hasAny, filtersBridge } = await findFirewallLeftovers(name, ownTables)
  if (!hasAny) return [{ ...removalOfRules(protocol), check: 'false' }]
  const run = async () => {
    const tunnel = tunnelDeviceName(protocol)
    if (await hasLink(tunnel)) throw new UndoError(`${tunnel} would be open to everyone`)
    const keepsPolicy = protocol !== config.protocol
    const removal = await removeOwnFirewallRules(name, ownTables, { keepsPolicy }).catch(
      (thrown) => {
        const reason = errorMessageOf(thrown)
        throw new UndoError([reason, adviceIfNftCrashed(reason)].filter(Boolean).join(': '))
      },
    )
    for (const family of removal.reopened)
      steps.print('firewall', `set the policy of IPv${family} FORWARD back to ACCEPT`)
    if (duration === 'for-good') clearForwardingMarker(removal)
  }
  return [
    ...(filtersBridge ? [removalOfNetfilterFlags(config.bridge)] : []),
    { ...removalOfRules(protocol), run },
  ]
}

const rulesStay = commandThatOnlySays(
  "the agent's own firewall rules stay until the next boot, and so does IP forwarding",
)

const removalOfRules = (protocol: number): Undo => ({
  id: `rules ${protocol}`,
  subject: 'firewall',
  action: ['remove', "starling's rules"],
  command: `if nft list chains | grep -qi ${firewallTableName(protocol)}; then ${rulesStay}; fi`,
})

const removalOfNetfilterFlags = (bridge: string): Undo => ({
  id: `flags ${bridge}`,
  subject: 'firewall',
  action: ['remove', `the netfilter flags of ${bridge}`],
  check: shellLine('ip', 'link', 'show', 'dev', bridge),
  command: `${shellLine('ip', 'link', 'set', 'dev', bridge)} type bridge nf_call_iptables 0 nf_call_ip6tables 0`,
})

const removalOfLink = (name: string): Undo => ({
  id: `link ${name}`,
  subject: 'links',
  action: ['remove', name],
  check: shellLine('ip', 'link', 'show', 'dev', name),
  command: shellLine('ip', 'link', 'delete', 'dev', name),
})

function removalOfBridge(name: string): Undo {
  const removal = removalOfLink(name)
  const hasPorts = checkThatPrints(shellLine('ip', 'link', 'show', 'master', name))
  const command = `if ${hasPorts}; then echo containers still use it; false; else ${removal.command}; fi`
  return { ...removal, command }
}

export const hasLink = async (name: string): Promise<boolean> =>
  (await listLinks()).some(({ ifname }) => ifname === name)

export async function listLinks(): Promise<readonly { ifname: string; master?: string }[]> {
  const output = await readProgramOutput('ip', '-json', 'link', 'show')
  if (output.isKnown) return JSON.parse(output.value)
  const fix = output.fix.startsWith('apt-get') ? output.fix : 'run the command again'
  throw new CommandError('not-removed', `${output.why}: ${fix}`)
}
