/** Opens firewalld. */

import { firewalldStandIns } from '../../../core/kernel/tables/forward.ts'
import { families } from '../../../core/kernel/tables/table.ts'
import type { BaseChain, FirewallFlow } from '../evaluate-chains.ts'
import type { CommandLine } from '../nft.ts'
import { firewalldTableName } from '../nft-chains.ts'
import type { ChainRefusal } from '../refusals.ts'
import {
  type FirewalldRule,
  type FirewallFrontend,
  type FirewallStep,
  type FrontendSite,
  poolOf,
} from './frontend.ts'

/** The policy that accepts the packets which starling's table vouches for. Without that table it accepts nothing. */
export const clusterPolicyName = 'starling-cluster'

export const chainOfPolicy = (name: string): string => `filter_FWD_policy_${name}`

export const firewalldReload: CommandLine = ['firewall-cmd', '--reload']

/** The options of one `firewall-cmd --permanent`, and what it adds that must go again. */
interface Change {
  readonly options: readonly string[]
  readonly adds?: readonly Pick<FirewalldRule, 'type' | 'name' | 'item'>[]
}

export const firewalld: FirewallFrontend = {
  name: 'firewalld',
  manages: ({ chain: { origin } }) => origin.type === 'nft' && origin.table === firewalldTableName,
  stepsToOpen(refusals, site) {
    const changes = refusals.flatMap((refusal) => changesFor(refusal, site))
    // A reload discards all runtime changes, so it is used only for new zones and policies, which need it.
    const needsReload = changes.some(({ options }) => options[0]?.startsWith('--new-'))
    const step = (
      scope: 'permanent' | 'runtime',
      { options, adds = [] }: Change,
    ): FirewallStep => ({
      type: 'command',
      words: ['firewall-cmd', ...(scope === 'permanent' ? ['--permanent'] : []), ...options],
      adds: adds.map((each) => ({ kind: 'firewalld', scope, ...each })),
    })
    return [
      ...changes.map((change) => step('permanent', change)),
      ...(needsReload
        ? [{ type: 'command', words: firewalldReload } as const]
        : changes.map((change) => step('runtime', change))),
      ...(refusals.some(({ need }) => need.kind === 'dnat') ? [stepToAllowDnat] : []),
    ]
  },
}

/** firewalld has no narrower way: it rejects such connections before it consults any zone or policy. */
const stepToAllowDnat: FirewallStep = {
  type: 'manual',
  line: "sed -i 's/^StrictForwardPorts=.*/StrictForwardPorts=no/' /etc/firewalld/firewalld.conf && firewall-cmd --reload",
  remark: "StrictForwardPorts=no also admits Docker's published ports.",
}

function changesFor(refusal: ChainRefusal, site: FrontendSite): Change[] {
  const { need, flow, chain } = refusal
  const { bridge, pools, opens, hasDocker } = site
  const boundZone = zoneOfInterface(chain, bridge)
  // Docker refuses a bridge that is in another zone than its own.
  const zone = boundZone ?? (hasDocker ? 'docker' : 'starling')
  const binding = boundZone ? [] : changesToBind(chain, zone, bridge)
  const isDockersZone = zone === 'docker'
  const hasDockersPolicy =
    isDockersZone && chain.tableChains.has(chainOfPolicy('docker-forwarding'))
  const inPools = (...ends: readonly string[]) =>
    pools.map(({ family, text }) =>
      [`family=ipv${family}`, ...ends.map((end) => `${end} address=${text}`)].join(' '),
    )
  const fromListed = (from: string) =>
    `family=ipv${flow.family} source address=${from} destination address=${poolOf(refusal, site)}`
  const onPort = (port: number) => `port port=${port} protocol=${flow.protocol}`
  switch (need.kind) {
    case 'port':
      return [addPort(zoneOfSender(chain, flow), `${need.port}/${need.protocol}`)]
    case 'outgoing': {
      const ends = need.isToContainers ? inPools('destination').map((each) => `${each} `) : ['']
      const matches = ends.map((each) => each + onPort(need.port))
      return addPolicy('starling-agent', ['HOST', 'ANY'], matches, 'first')
    }
    case 'gateway-port': {
      if (need.bridge === '' && need.from) {
        const match = `${fromListed(need.from.text)} ${onPort(need.port)}`
        return addPolicy('starling-names', ['ANY', 'HOST'], [match])
      }
      if (need.bridge !== bridge) return []
      const ports = ['tcp', 'udp'].map((protocol) => addPort(zone, `${need.port}/${protocol}`))
      return [...binding, ...(isDockersZone ? [] : ports)]
    }
    case 'forwarding':
      // The binding alone may be enough, and needs no reload.
      if (!boundZone && hasDockersPolicy) return binding
      if (flow.mark) return [...binding, ...clusterPolicy]
      if (flow.iif === bridge) {
        const policy = addPolicy('starling-out', [zone, 'ANY'], inPools('source'), 'last')
        return [...binding, ...(isDockersZone ? [] : policy)]
      }
      if (hasDockersPolicy) return binding
      return [...binding, ...addPolicy('starling-in', ['ANY', zone], inPools('source'))]
    case 'listed':
      return opens
        ? clusterPolicy
        : addPolicy('starling-listed', ['ANY', 'ANY'], [fromListed(need.from.text)])
    case 'relay':
      return opens
        ? clusterPolicy
        : addPolicy('starling-relay', ['ANY', 'ANY'], inPools('source', 'destination'))
    case 'dnat':
      return []
    default:
      return need satisfies never
  }
}

function changesToBind({ tableChains }: BaseChain, zone: string, bridge: string): Change[] {
  // Docker's zone is made as Docker would make it, and then belongs to Docker.
  const creation: Change[] =
    zone === 'docker'
      ? [{ options: ['--new-zone=docker'] }, { options: ['--zone=docker', '--set-target=ACCEPT'] }]
      : [{ options: [`--new-zone=${zone}`], adds: [{ type: 'zone', name: zone, item: 'itself' }] }]
  return [
    ...(tableChains.has(`filter_FWD_${zone}`) ? [] : creation),
    {
      options: [`--zone=${zone}`, `--change-interface=${bridge}`],
      adds: [{ type: 'zone', name: zone, item: `interface=${bridge}` }],
    },
  ]
}

function addPort(zone: string | undefined, port: string): Change {
  const inZone = zone ? [`--zone=${zone}`] : []
  return {
    options: [...inZone, `--add-port=${port}`],
    adds: [{ type: 'zone', name: zone ?? '-', item: `port=${port}` }],
  }
}

/** The priorities that put a policy before or after those of the operator. */
const policyPriorities = { first: -32_768, last: 32_767 } as const

/** Adds a policy between two zones that accepts the packets of `matches`, which are parts of rich rules. */
function addPolicy(
  name: string,
  [ingress, egress]: readonly [string, string],
  matches: readonly string[],
  order?: keyof typeof policyPriorities,
): Change[] {
  const policy = `--policy=${name}`
  const rules = matches.map((match) => `rule ${match} accept`)
  return [
    { options: [`--new-policy=${name}`], adds: [{ type: 'policy', name, item: 'itself' }] },
    // firewall-cmd takes only one kind of change at a time.
    ...[
      ...(order ? [[`--set-priority=${policyPriorities[order]}`]] : []),
      [`--add-ingress-zone=${ingress}`],
      [`--add-egress-zone=${egress}`],
    ].map((options) => ({ options: [policy, ...options] })),
    {
      options: [policy, ...rules.map((rule) => `--add-rich-rule=${rule}`)],
      adds: rules.map((rule) => ({ type: 'policy', name, item: `rich-rule=${rule}` })),
    },
  ]
}

const clusterPolicy: Change[] = addPolicy(
  clusterPolicyName,
  ['ANY', 'ANY'],
  families.map((v) => `family=ipv${v} source address=${firewalldStandIns[v]}`),
  'first',
)

/** Returns the zone that a source or an interface assigns to the flow, or undefined if the default zone applies. */
function zoneOfSender({ tableChains }: BaseChain, flow: FirewallFlow): string | undefined {
  return [...tableChains.values()]
    .filter(({ name }) => name.startsWith('filter_INPUT_'))
    .flatMap(({ rules }) => rules)
    .filter(({ text, matches }) => / (saddr|iifname) /.test(text) && matches(flow))
    .map(({ text }) => zoneInRule(text))
    .find((zone) => zone !== undefined)
}

const zoneInRule = (text: string): string | undefined =>
  / (?:jump|goto) filter_IN_(?!policy_)(\S+?)(?:_to_HOST)?$/.exec(text)?.[1]

/** Returns the zone to which an interface is bound, or undefined if the default zone applies. */
function zoneOfInterface({ tableChains }: BaseChain, link: string): string | undefined {
  const texts = [...tableChains.values()].flatMap(({ rules }) => rules).map(({ text }) => text)
  return texts
    .filter((text) => text.includes(`: iifname ${link} `))
    .map(zoneInRule)
    .find((zone) => zone !== undefined)
}
