/** Removes what an agent has left in the kernel: forwarding, routes, devices and firewall rules. */

import { readProgramOutput } from '../../adapters/doctor/fact.ts'
import {
  classifyForwarding,
  disownForwarding,
  hasContainersOn,
  releaseForwarding,
} from '../../adapters/firewall/forward-policy/unused-forwarding.ts'
import {
  clearForwardingMarker,
  findFirewallLeftovers,
  removeOwnFirewallRules,
} from '../../adapters/firewall/leftovers.ts'
import { listOwnNftTables } from '../../adapters/firewall/own-tables.ts'
import { runProgram } from '../../adapters/firewall/program.ts'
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
import { type Change, type Entry, isEntry, keyOf, type Undo } from './entry.ts'

type Trace = Entry<'forwarding' | 'routes' | 'link' | 'bridge-flags' | 'rules'>

export const agentTraces: Area = {
  async findMade(host, recorded) {
    const present = listAgentTraces(host.loaded.config)
    // The present protocol comes last, because the policy of FORWARD goes with its rules.
    const former = recorded.filter((entry) => !present.map(keyOf).includes(keyOf(entry)))
    return [...(await findSwitches(host)), ...former, ...present]
  },
  async selectUnwanted({ loaded: { config } }, made) {
    const wanted = listAgentTraces(config).map(keyOf)
    const isSwitch = ({ kind }: Entry) => kind === 'forwarding' || kind === 'bridge-flags'
    return made.filter((each) => isEntry(each) && !isSwitch(each) && !wanted.includes(keyOf(each)))
  },
}

export const listAgentTraces = ({ protocol, table, bridge }: Config): Trace[] => [
  ...['4', '6'].map(
    (family): Trace => ({ kind: 'routes', family, protocol: `${protocol}`, table: `${table}` }),
  ),
  ...[bridge, wireguardDeviceNameFor(protocol), tunnelDeviceName(protocol)]
    .filter(isStarlingBridgeName)
    .map((name): Trace => ({ kind: 'link', name })),
  { kind: 'rules', protocol: `${protocol}` },
]

/** Finds what the agent has switched on. Forwarding goes first, because only the agent's rules may limit it. */
export async function findSwitches({ loaded: { config }, features }: Host): Promise<Undo[]> {
  const name = firewallTableName(config.protocol)
  const { filtersBridge } = await findFirewallLeftovers(name, listOwnNftTables(features))
  // `down` has refused before this, and the other commands leave forwarding as it is.
  const groups = await classifyForwarding(config.bridge).catch(() => undefined)
  const { unused = [], inherited = [] } = groups ?? {}
  return [
    ...inherited.map(
      (family): Change => ({
        subject: 'firewall',
        action: ['leave', `IPv${family} forwarding on, because another program relies on it`],
        run: async () => disownForwarding(family),
      }),
    ),
    ...unused.map((family): Trace => ({ kind: 'forwarding', family: `${family}` })),
    ...(filtersBridge ? [{ kind: 'bridge-flags', name: config.bridge } as const] : []),
  ]
}

/** Throws if forwarding could neither be switched off nor be left to another program. */
export async function assertForwardingCanEnd({ bridge }: Config): Promise<void> {
  if (hasContainersOn(bridge)) return
  await classifyForwarding(bridge).catch((thrown) => {
    throw new CommandError('not-removed', `nothing was changed, because ${errorMessageOf(thrown)}`)
  })
}

export async function planTraceRemoval(host: Host, trace: Trace): Promise<Change | undefined> {
  const byIp = (subject: string, what: string, ...words: string[]): Change => ({
    subject,
    action: ['remove', what],
    run: () => runProgram(['ip', ...words]),
  })
  if (trace.kind === 'rules') return planRulesRemoval(host, Number(trace.protocol), 'for-good')
  if (trace.kind === 'forwarding') {
    if (hasContainersOn(host.loaded.config.bridge)) return undefined
    const run = async () => releaseForwarding(trace.family === '4' ? 4 : 6)
    return { subject: 'firewall', action: ['disable', `IPv${trace.family} forwarding`], run }
  }
  if (trace.kind === 'routes') {
    const { family, protocol, table } = trace
    const words = (verb: string) => [`-${family}`, 'route', verb, 'proto', protocol, 'table', table]
    // The listing fails if the table has no routes, or if the kernel has no IPv6.
    const shown = await readProgramOutput('ip', ...words('show'))
    if (!shown.isKnown || shown.value.trim() === '') return undefined
    return byIp('routes', `the IPv${family} routes of protocol ${protocol}`, ...words('flush'))
  }
  const { name } = trace
  if (!(await hasLink(name))) return undefined
  const flagsOff = ['type', 'bridge', 'nf_call_iptables', '0', 'nf_call_ip6tables', '0']
  if (trace.kind === 'bridge-flags')
    return byIp(
      'firewall',
      `the netfilter flags of ${name}`,
      'link',
      'set',
      'dev',
      name,
      ...flagsOff,
    )
  const removal = byIp('links', name, 'link', 'delete', 'dev', name)
  if (!(await listLinks()).some(({ master }) => master === name)) return removal
  return { ...removal, run: () => Promise.reject(new Error('containers still use it')) }
}

export async function planRulesRemoval(
  { loaded: { config }, features, steps }: Host,
  protocol: number,
  duration: 'for-good' | 'until-next-start',
): Promise<Change | undefined> {
  const name = firewallTableName(protocol)
  const ownTables = listOwnNftTables(features)
  if (!(await findFirewallLeftovers(name, ownTables)).hasAny) return undefined
  const run = async () => {
    const tunnel = tunnelDeviceName(protocol)
    if (await hasLink(tunnel)) throw new Error(`${tunnel} would be open to everyone`)
    const keepsPolicy = protocol !== config.protocol
    const removal = await removeOwnFirewallRules(name, ownTables, { keepsPolicy }).catch(
      (thrown) => {
        const reason = errorMessageOf(thrown)
        throw new Error([reason, adviceIfNftCrashed(reason)].filter(Boolean).join(': '))
      },
    )
    for (const family of removal.reopened)
      steps.print('firewall', `set the policy of IPv${family} FORWARD back to ACCEPT`)
    if (duration === 'for-good') clearForwardingMarker(removal)
  }
  return { subject: 'firewall', action: ['remove', "starling's rules"], run }
}

export const hasLink = async (name: string): Promise<boolean> =>
  (await listLinks()).some(({ ifname }) => ifname === name)

export async function listLinks(): Promise<readonly { ifname: string; master?: string }[]> {
  const output = await readProgramOutput('ip', '-json', 'link', 'show')
  if (output.isKnown) return JSON.parse(output.value)
  const fix = output.fix.startsWith('apt-get') ? output.fix : 'run the command again'
  throw new CommandError('not-removed', `${output.why}: ${fix}`)
}
