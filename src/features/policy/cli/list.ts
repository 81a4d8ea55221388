/** Implements `starling policy`. */

import { paint, wrap } from '../../../cli/layout.ts'
import { ask, type Shared } from '../../../cli/session.ts'
import { counted } from '../../../core/text/listed.ts'
import { printable } from '../../../core/text/printable.ts'
import type {
  ContainerPolicyMessage,
  DirectionPolicyMessage,
} from '../../../wire/proto/starling.ts'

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
