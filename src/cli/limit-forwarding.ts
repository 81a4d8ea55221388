/**
 * Implements `starling limit-forwarding`, which keeps a Docker host from forwarding arbitrary traffic while no agent is
 * running. The installed package runs it when Docker starts and after an upgrade.
 */

import {
  ForwardPolicyInstaller,
  inferWhoEnabledForwarding,
} from '../adapters/firewall/forward-policy/forward-policy-installer.ts'
import { ProgramError } from '../adapters/firewall/program.ts'
import { readIdentity } from '../adapters/store/identity.ts'
import { readStoredState } from '../adapters/store/store.ts'
import { loadConfig } from '../config/config.ts'
import type { Config } from '../config/derived.ts'
import { settingsSchemaOf } from '../config/schema.ts'
import { describeDropPolicy } from '../core/codes/host.ts'
import { sourcePrefixesOfClusterTraffic } from '../core/host/forward-policy.ts'
import type { Family } from '../core/ip/address.ts'
import { contains } from '../core/ip/prefix.ts'
import type { DesiredForwardPolicy } from '../core/kernel/resources.ts'
import { recordUnlessTombstone } from '../core/records/record.ts'
import { firewallTableName, wireguardDeviceNameFor } from '../core/text/device-names.ts'
import type { CliFeatures } from './feature.ts'
import { CommandError, exitCode } from './session.ts'
import { findSystemdService } from './systemd.ts'

type Trigger = 'before-docker' | 'after-docker' | 'after-upgrade'

export async function limitForwarding(
  trigger: Trigger,
  { features }: { readonly features: CliFeatures },
): Promise<number> {
  if (trigger === 'after-upgrade') inferWhoEnabledForwarding()
  const schema = settingsSchemaOf(features)
  const serviceConfig = loadConfig({
    schema,
    args: [],
    env: { ...(await findSystemdService())?.environment, ...process.env },
  })
  // Fall back to the defaults: invalid settings must not leave forwarding unrestricted.
  const loaded = serviceConfig.ok ? serviceConfig : loadConfig({ schema, args: [], env: {} })
  if (!loaded.ok)
    throw new CommandError('usage', 'the settings cannot be read: starling config says why')
  const circumstances = { isGuess: !serviceConfig.ok, expectsDocker: trigger === 'before-docker' }
  try {
    for (const family of await installForwardPolicy(loaded.config, circumstances))
      console.log(describeDropPolicy(family))
  } catch (thrown) {
    if (!(thrown instanceof ProgramError)) throw thrown
    const fix = `fix that, and run starling limit-forwarding ${trigger} as root`
    throw new CommandError('unwritable', `cannot limit forwarding (${thrown.message}): ${fix}`)
  }
  return exitCode.success
}

/** Does what the agent would do about the policy of FORWARD. Returns the families in which it has set DROP. */
export async function installForwardPolicy(
  config: Config,
  { isGuess = false, expectsDocker = false } = {},
): Promise<Family[]> {
  const forwardPolicy = await reconstructForwardPolicy(config)
  return new ForwardPolicyInstaller({
    name: firewallTableName(config.protocol),
    isGuess: isGuess || !forwardPolicy.traffic,
    expectsDocker,
  }).reconcile(forwardPolicy)
}

/** Reconstructs which traffic the agent would forward, from the state that its last run stored. */
async function reconstructForwardPolicy(config: Config): Promise<DesiredForwardPolicy> {
  const { stateDir, bridge, protocol, encryption } = config
  const stored = await readIdentity(stateDir)
    .then((identity) => identity && readStoredState(stateDir, identity.id))
    // If the stored state is damaged, continue without it. Reporting the damage is left to the agent.
    .catch(() => undefined)
  const record = recordUnlessTombstone(stored?.own.entry)
  const pools = (record ?? config).pools.map(({ prefix }) => prefix)
  const others = (stored?.known ?? []).flatMap(({ entry }) => recordUnlessTombstone(entry) ?? [])
  const accepted = others
    .flatMap(({ extras }) => extras)
    .filter((prefix) => config.accept.some((range) => contains(range, prefix)))
  return {
    pools,
    switchedOn: [],
    traffic: record && {
      bridge,
      relay: encryption?.isRelay ? wireguardDeviceNameFor(protocol) : undefined,
      subnets: record.claims.map(({ prefix }) => prefix),
      announced: record.extras,
      cluster: sourcePrefixesOfClusterTraffic([...pools, ...accepted], others),
    },
  }
}
