/** Implements `starling policy`, and looks up containers by name for `starling explain`. */

import type { NameLookupRequest, NameLookupResult } from '../../../cli/feature.ts'
import { colourize, wrapText } from '../../../cli/layout.ts'
import { type CommonOptions, callAndPrint, mutatingCallTimeoutMs } from '../../../cli/session.ts'
import { formatCountedNoun, formatShortList } from '../../../core/text/format-list.ts'
import { toPrintable } from '../../../core/text/printable.ts'
import type { ContainerPolicyInfo, IngressOrEgressInfo } from '../proto/starling.ts'

export const showPolicy = (options: CommonOptions): Promise<number> =>
  callAndPrint(options, 'Policy', {}, ({ containers }) =>
    containers.length === 0
      ? 'no container of this host is isolated'
      : containers.flatMap(formatContainerPolicy).join('\n'),
  )

function formatContainerPolicy({
  name,
  addresses,
  port,
  ingress,
  egress,
}: ContainerPolicyInfo): string[] {
  return [
    `${colourize('bold', toPrintable(name))}  ${addresses.join(' ')}`,
    ...(port === '' ? wrapText('  ', 'cut off: the agent knows no port of the bridge for it') : []),
    ...directionLines('ingress', ingress),
    ...(egress?.isolated ? directionLines('egress', egress) : []),
  ]
}

function directionLines(
  direction: 'ingress' | 'egress',
  policy: IngressOrEgressInfo | null,
): string[] {
  if (!policy) return []
  const { isolated, reason, allowed, droppedPackets } = policy
  const title = colourize('dim', `  ${direction.padEnd(9)}`)
  if (!isolated) return wrapText(title, `open: ${reason}`)
  const peerPrefix = `    ${(direction === 'ingress' ? 'from' : 'to').padEnd(7)}`
  return [
    ...wrapText(
      title,
      `isolated, ${formatCountedNoun(droppedPackets, 'packet')} dropped: ${reason}`,
    ),
    ...wrapText(peerPrefix, 'its own host'),
    ...allowed.flatMap(({ peers, ports, by }) =>
      wrapText(peerPrefix, `${peers}${ports && ` on ${ports}`}, by ${by}`),
    ),
  ]
}

/**
 * Finds a container by name in network policy's data. Unlike a DNS name lookup, this also finds Pods, and works when
 * the `dns` setting is off.
 */
export async function findContainer({
  agent,
  status: { isolate },
  name,
}: NameLookupRequest): Promise<NameLookupResult | undefined> {
  if (!isolate) return undefined
  const { found } = await agent.call('FindContainers', { name }, mutatingCallTimeoutMs)
  const [first, second] = found
  if (!first) {
    const message = `no node or container is named ${name}: starling policy lists this host's containers`
    return isolate === 'declared' || (name.includes('/') && isolate !== 'policies')
      ? undefined
      : { code: 'unknown-node', message }
  }
  const ambiguous = (message: string): NameLookupResult => ({ code: 'ambiguous-name', message })
  if (second)
    return ambiguous(
      `${name} may be ${formatShortList(found.map((each) => each.name))}: give the full name`,
    )
  const families = Map.groupBy(first.addresses, (address) => address.includes(':'))
  const replicas = [...families.values()].find(({ length }) => length > 1)
  if (!replicas) return { addresses: first.addresses }
  return ambiguous(
    `${replicas.length} containers are named ${first.name}, so give the address of one: ${formatShortList(replicas)}`,
  )
}
