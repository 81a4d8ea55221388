/** Lists the names of the cluster's containers. */

import { setImmediate as nextTurn } from 'node:timers/promises'
import type { AgentView } from '../../core/view.ts'
import { Refused } from './answer.ts'
import type { NameMessage } from './proto/starling.ts'

/** A large cluster has so many that peers would miss the agent meanwhile. */
const containersPerTurn = 1_000

export async function nameMessages({ names, nodes, own }: AgentView): Promise<NameMessage[]> {
  if (!names) throw new Refused('dns-off', 'this agent keeps no names: start it with --dns')
  const records = [own, ...nodes.map(({ record }) => record)]
  const nodeNames = new Map(records.map(({ origin, name }) => [origin, name]))
  const messages: NameMessage[] = []
  let containers = 0
  for (const { names: all, addresses, node } of names.all()) {
    const facts = { addresses: addresses.map(({ text }) => text), node }
    messages.push(...all.map((name) => ({ name, ...facts, nodeName: nodeNames.get(node) ?? '' })))
    containers += 1
    if (containers % containersPerTurn === 0) await nextTurn()
  }
  return messages.sort((a, b) => compare(a.name, b.name) || compare(a.nodeName, b.nodeName))
}

const compare = (a: string, b: string): number => Number(a > b) - Number(a < b)
