/** Implements `starling policy`, and finds the containers that it knows. */

import type { Named, Search } from '../../../cli/feature.ts'
import { paint, wrap } from '../../../cli/layout.ts'
import { actionMs, ask, type Shared } from '../../../cli/session.ts'
import { counted, listed } from '../../../core/text/listed.ts'
import { printable } from '../../../core/text/printable.ts'
import type { ContainerPolicyMessage, DirectionPolicyMessage } from '../proto/starling.ts'

export const policy = (shared: Shared): Promise<number> =>
  ask(shared, 'Policy', {}, ({ containers }) =>
    containers.length === 0
      ? 'this host has no containers'
      : containers.flatMap(linesOf).join('\n'),
  )

function linesOf({ name, addresses, port, ingress, egress }: ContainerPolicyMessage): string[] {
  return [
    `${paint('bold', printable(name))}  ${addresses.join(' ')}`,
    ...(port === '' ? wrap('  ', 'cut off: the agent knows no port of the bridge for it') : []),
    ...directionLines('ingress', ingress),
    ...(egress?.isolated ? directionLines('egress', egress) : []),
  ]
}

function directionLines(
  direction: 'ingress' | 'egress',
  policy: DirectionPolicyMessage | null,
): string[] {
  if (!policy) return []
  const { isolated, reason, allowed, droppedPackets } = policy
  const title = paint('dim', `  ${direction.padEnd(9)}`)
  if (!isolated) return wrap(title, `open: ${reason}`)
  const word = `    ${(direction === 'ingress' ? 'from' : 'to').padEnd(7)}`
  return [
    ...wrap(title, `isolated, ${counted(droppedPackets, 'packet')} dropped: ${reason}`),
    ...wrap(word, 'its own host'),
    ...allowed.flatMap(({ peers, ports, by }) =>
      wrap(word, `${peers}${ports && ` on ${ports}`}, by ${by}`),
    ),
  ]
}

/** Resolves a container name through network policy, which also knows Pods and works without `dns`. */
export async function findContainer({
  agent,
  status: { isolate },
  name,
}: Search): Promise<Named | undefined> {
  if (!isolate) return undefined
  const { found } = await agent.call('FindContainers', { name }, actionMs)
  const [first, second] = found
  if (!first) {
    const message = `no node or container is named ${name}: starling policy lists this host's containers`
    return name.includes('/') && isolate !== 'policies'
      ? undefined
      : { code: 'unknown-node', message }
  }
  const ambiguous = (message: string): Named => ({ code: 'ambiguous-name', message })
  if (second)
    return ambiguous(`${name} may be ${listed(found.map((each) => each.name))}: give the full name`)
  const families = Map.groupBy(first.addresses, (address) => address.includes(':'))
  const replicas = [...families.values()].find(({ length }) => length > 1)
  if (!replicas) return { addresses: first.addresses }
  return ambiguous(
    `${replicas.length} containers are named ${first.name}, so give the address of one: ${listed(replicas)}`,
  )
}
