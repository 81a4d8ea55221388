/** Opens firewalld. */

import type { Prefix } from '../../../core/ip/prefix.ts'
import type { BaseChain } from '../evaluate-chains.ts'
import type { CommandLine } from '../nft.ts'
import { runProgram } from '../program.ts'
import type { ChainRefusal } from '../refusals.ts'
import type { FirewallFrontend, FirewallStep, FrontendSite } from './frontend.ts'

export const firewalldTableName = 'firewalld'

/** The chains of the policies that let any machine reach the bridge. */
export const policiesThatAdmitAnybody: readonly string[] = ['docker-forwarding', 'starling-in'].map(
  (policy) => `filter_FWD_policy_${policy}`,
)

export const firewalldReload: CommandLine = ['firewall-cmd', '--reload']

/** The options of one `firewall-cmd --permanent`, and those that undo it. */
interface Change {
  readonly options: readonly string[]
  readonly undo?: readonly string[]
}

export const firewalld: FirewallFrontend = {
  name: 'firewalld',
  manages: ({ chain: { origin } }) => origin.type === 'nft' && origin.table === firewalldTableName,
  stepsToOpen(refusals, site) {
    const changes = refusals.flatMap((refusal) => changesFor(refusal, site))
    // A reload discards all runtime changes, so it is used only for new zones and policies, which need it.
    const needsReload = changes.some(({ options }) => options[0]?.startsWith('--new-'))
    const step = (scope: readonly string[], { options, undo }: Change): FirewallStep => ({
      type: 'command',
      words: ['firewall-cmd', ...scope, ...options],
      ...(undo && { undo: ['firewall-cmd', ...scope, ...undo] }),
    })
    return [
      ...changes.map((change) => step(['--permanent'], change)),
      ...(needsReload
        ? [{ type: 'command', words: firewalldReload, undo: firewalldReload } as const]
        : changes.map((change) => step([], change))),
      ...(refusals.some(({ need }) => need.kind === 'dnat') ? [stepToAllowDnat] : []),
    ]
  },
}

/**
 * True if firewalld's running zones or policies have settings that a reload would discard, such as podman's. Interfaces
 * do not count, because their programs bind them again.
 */
export async function hasUnsavedFirewalldChanges(): Promise<boolean> {
  const wordsOf = async (...scope: string[]) => {
    const listings = ['zones', 'policies'].map((kind) =>
      runProgram(['firewall-cmd', ...scope, `--list-all-${kind}`]),
    )
    const text = (await Promise.all(listings)).join('\n')
    return text.replace(/ \(.*\)$|^ *interfaces:.*/gm, '').match(/\S+/g) ?? []
  }
  const [running, saved] = await Promise.all([wordsOf(), wordsOf('--permanent')])
  const countIn = (words: readonly string[], word: string) =>
    words.filter((each) => each === word).length
  return running.some((word) => countIn(running, word) > countIn(saved, word))
}

export const isFirewalldRunning = async (): Promise<boolean> =>
  (await runProgram(['nft', 'list', 'tables']).catch(() => undefined))?.includes(
    `inet ${firewalldTableName}\n`,
  ) ?? true

/** Returns the command with the same effect while firewalld is stopped, or undefined if it has no effect then. */
export function offlineCommandFor(words: CommandLine): CommandLine | undefined {
  const [program, scope, ...options] = words
  if (program !== 'firewall-cmd') return words
  return scope === '--permanent' ? ['firewall-offline-cmd', ...options] : undefined
}

/** firewalld has no narrower way: it rejects such connections before it consults any zone or policy. */
const stepToAllowDnat: FirewallStep = {
  type: 'manual',
  line: "sed -i 's/^StrictForwardPorts=.*/StrictForwardPorts=no/' /etc/firewalld/firewalld.conf && firewall-cmd --reload",
  remark: "StrictForwardPorts=no also admits Docker's published ports.",
}

function changesFor({ need, flow, chain }: ChainRefusal, site: FrontendSite): Change[] {
  const { bridge, pools, opens, hasDocker } = site
  const boundZone = zoneOfInterface(chain, bridge)
  // Docker refuses a bridge that is in another zone than its own.
  const zone = boundZone ?? (hasDocker ? 'docker' : 'starling')
  const binding = boundZone ? [] : changesToBind(chain, zone, bridge)
  const isDockersZone = zone === 'docker'
  switch (need.kind) {
    case 'port':
      return [addPort(zoneOfInterface(chain, flow.iif ?? ''), `${need.port}/${need.protocol}`)]
    case 'gateway-port': {
      if (need.bridge !== bridge) return []
      const ports = ['tcp', 'udp'].map((protocol) => addPort(zone, `${need.port}/${protocol}`))
      return [...binding, ...(isDockersZone ? [] : ports)]
    }
    case 'forwarding':
      if (flow.iif === bridge) {
        const policy = addPolicy('starling-out', [zone, 'ANY'], pools, ['source'])
        return [...binding, ...(isDockersZone ? [] : policy)]
      }
      if (isDockersZone && chain.tableChains.has('filter_FWD_policy_docker-forwarding'))
        return binding
      // Other hosts call containers from their own addresses, which only `openForward` can tell from a stranger's.
      return [
        ...binding,
        ...addPolicy('starling-in', ['ANY', zone], pools, [opens ? 'destination' : 'source']),
      ]
    case 'relay':
      return addPolicy('starling-relay', ['ANY', 'ANY'], pools, ['source', 'destination'])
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
      : [{ options: [`--new-zone=${zone}`], undo: [`--delete-zone=${zone}`] }]
  return [
    ...(tableChains.has(`filter_FWD_${zone}`) ? [] : creation),
    {
      options: [`--zone=${zone}`, `--change-interface=${bridge}`],
      undo: [`--zone=${zone}`, `--remove-interface=${bridge}`],
    },
  ]
}

function addPort(zone: string | undefined, port: string): Change {
  const inZone = zone ? [`--zone=${zone}`] : []
  return { options: [...inZone, `--add-port=${port}`], undo: [...inZone, `--remove-port=${port}`] }
}

/** Adds a policy between two zones that accepts the packets whose `ends` lie in a pool. */
function addPolicy(
  name: string,
  [ingress, egress]: readonly [string, string],
  pools: readonly Prefix[],
  ends: readonly ('source' | 'destination')[],
): Change[] {
  const rules = pools.map(({ family, text }) =>
    [`rule family=ipv${family}`, ...ends.map((end) => `${end} address=${text}`), 'accept'].join(
      ' ',
    ),
  )
  return [
    { options: [`--new-policy=${name}`], undo: [`--delete-policy=${name}`] },
    // firewall-cmd takes only one kind of change at a time.
    ...[
      [`--add-ingress-zone=${ingress}`],
      [`--add-egress-zone=${egress}`],
      rules.map((rule) => `--add-rich-rule=${rule}`),
    ].map((options) => ({ options: [`--policy=${name}`, ...options] })),
  ]
}

/** Returns the zone to which an interface is bound, or undefined if the default zone applies. */
function zoneOfInterface({ tableChains }: BaseChain, link: string): string | undefined {
  const texts = [...tableChains.values()].flatMap(({ rules }) => rules).map(({ text }) => text)
  return texts
    .filter((text) => text.includes(`: iifname ${link} `))
    .map((text) => / (?:jump|goto) filter_IN_(\S+?)(?:_to_HOST)?$/.exec(text)?.[1])
    .find((zone) => zone !== undefined)
}
