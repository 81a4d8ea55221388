/** Lists the names of the cluster's containers. */

import type { AgentView } from '../core/view.ts'
import type { NameMessage } from '../wire/proto/starling.ts'
import { Refused } from './answer.ts'
import { inTurns } from './in-turns.ts'

export async function nameMessages({ names, nodes, own }: AgentView): Promise<NameMessage[]> {
  if (!names) throw new Refused('dns-off', 'this agent keeps no names: start it with --dns')
  const records = [own, ...nodes.map(({ record }) => record)]
  const nodeNames = new Map(records.map(({ origin, name }) => [origin, name]))
  const messages = await inTurns(
    Iterator.from(names.all()).flatMap(({ names: all, addresses, node }) => {
      const facts = { addresses: addresses.map(({ text }) => text), node }
      return all.map((name) => ({ name, ...facts, nodeName: nodeNames.get(node) ?? '' }))
    }),
  )
  return messages.sort((a, b) => compare(a.name, b.name) || compare(a.nodeName, b.nodeName))
}

const compare = (a: string, b: string): number => Number(a > b) - Number(a < b)
