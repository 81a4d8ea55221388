/** Removes what an agent has left in the kernel. */

import { readProgramOutput } from '../../adapters/doctor/fact.ts'
import {
  clearForwardingMarker,
  type ForwardPolicyRemoval,
  findFirewallLeftovers,
  removeOwnFirewallRules,
} from '../../adapters/firewall/leftovers.ts'
import type { Config } from '../../config/derived.ts'
import type { NftTableDefinition } from '../../core/kernel/tables/table.ts'
import {
  firewallTableName,
  isStarlingBridgeName,
  tunnelDeviceName,
  wireguardDeviceNameFor,
} from '../../core/text/device-names.ts'
import { adviceIfNftCrashed } from '../../core/text/nft-crash.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { CommandError } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'

const disableBridgeNetfilterArgs = ['nf_call_iptables', '0', 'nf_call_ip6tables', '0']

export const usesStarlingBridge = ({ bridge }: Config): boolean => isStarlingBridgeName(bridge)

/**
 * Lists the interfaces attached to starling's bridge. Returns none if the operator provided the bridge, because it may
 * have interfaces that are not containers'.
 */
export async function listInterfacesOnOwnBridge(config: Config): Promise<string[]> {
  if (!usesStarlingBridge(config)) return []
  return (await listLinks()).flatMap(({ ifname, master }) =>
    master === config.bridge ? ifname : [],
  )
}

export async function removeKernelState(
  config: Config,
  ownTables: readonly NftTableDefinition[],
  steps: StepReporter,
): Promise<void> {
  const { protocol, table, bridge } = config
  const own = ['proto', `${protocol}`, 'table', `${table}`]
  for (const family of ['-4', '-6']) {
    // Treat a failure of `ip` as "no routes". An empty routing table does not exist in the kernel, so listing it fails.
    const routes = await readProgramOutput('ip', family, 'route', 'show', ...own)
    if (!routes.isKnown || routes.value === '') continue
    await steps.perform(
      'routes',
      ['remove', `the IPv${family[1]} routes of protocol ${protocol}`],
      () => runIp(family, 'route', 'flush', ...own),
    )
  }
  if (usesStarlingBridge(config)) await removeLink(bridge, steps)
  else if (await hasLink(bridge))
    steps.print('links', `kept ${bridge}; if only starling used it, run ip link delete ${bridge}`)
  await removeLink(wireguardDeviceNameFor(protocol), steps)
  const removal = await removeRulesAndTunnel(
    { protocol, bridge: usesStarlingBridge(config) ? '' : bridge },
    ownTables,
    steps,
  )
  clearForwardingMarker(removal)
}

/** The tunnel goes first, because it would be open to everyone without its rules. `bridge` names a bridge that stays. */
export async function removeRulesAndTunnel(
  { protocol, bridge }: Pick<Config, 'protocol' | 'bridge'>,
  ownTables: readonly NftTableDefinition[],
  steps: StepReporter,
): Promise<ForwardPolicyRemoval> {
  await removeLink(tunnelDeviceName(protocol), steps)
  const name = firewallTableName(protocol)
  const { hasAny, filtersBridge } = await findFirewallLeftovers(name, ownTables)
  let removal: ForwardPolicyRemoval = { reopened: [], undone: [] }
  if (!hasAny) return removal
  if (filtersBridge && (await hasLink(bridge)))
    await steps.perform('firewall', ['remove', `the netfilter flags of ${bridge}`], () =>
      runIp('link', 'set', 'dev', bridge, 'type', 'bridge', ...disableBridgeNetfilterArgs),
    )
  await steps.perform('firewall', ['remove', "starling's rules"], async () => {
    removal = await removeOwnFirewallRules(name, ownTables).catch((thrown) => {
      const parts = [
        'cannot remove the firewall rules',
        errorMessageOf(thrown),
        adviceIfNftCrashed(errorMessageOf(thrown)),
      ]
      throw new CommandError('not-removed', parts.filter(Boolean).join(': '))
    })
  })
  for (const family of removal.reopened)
    steps.print('firewall', `set the policy of IPv${family} FORWARD back to ACCEPT`)
  return removal
}

async function removeLink(name: string, steps: StepReporter): Promise<void> {
  if (await hasLink(name))
    await steps.perform('links', ['remove', name], () => runIp('link', 'delete', 'dev', name))
}

const hasLink = async (name: string): Promise<boolean> =>
  (await listLinks()).some(({ ifname }) => ifname === name)

const listLinks = async (): Promise<readonly { ifname: string; master?: string }[]> =>
  JSON.parse(await runIp('-json', 'link', 'show'))

async function runIp(...words: readonly string[]): Promise<string> {
  const output = await readProgramOutput('ip', ...words)
  if (output.isKnown) return output.value
  const fix = output.fix.startsWith('apt-get') ? output.fix : 'run the command again'
  throw new CommandError('not-removed', `${output.why}: ${fix}`)
}
