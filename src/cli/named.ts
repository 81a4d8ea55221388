/** Finds the node or container that a name on the command line stands for. */

import type { ApiClient } from '../api/client.ts'
import { codeOf } from '../ports/thrown.ts'
import { commandsOf, type Features, type Named } from './feature.ts'
import { actionMs, statusOf } from './session.ts'

/** Nodes come first. The full name reaches a container that has the name of a node. */
export async function findNamed(
  agent: ApiClient,
  name: string,
  features: Features,
): Promise<Named> {
  try {
    const node = await agent.call('ExplainNode', { node: name }, actionMs)
    return { node, addresses: node.peer.nextHops }
  } catch (thrown) {
    if (codeOf(thrown) !== 'unknown-node') throw thrown
  }
  const status = await statusOf(agent)
  let miss: Named | undefined
  const commands = await commandsOf(features)
  const finders = [
    ...commands.map(({ findTranslated }) => findTranslated),
    ...commands.map(({ findContainer }) => findContainer),
  ]
  for (const find of finders) {
    const named = await find?.({ agent, status, name, miss })
    if (named && !('code' in named && named.code === 'unknown-node')) return named
    miss = named ?? miss
  }
  if (miss) return miss
  return name.includes('/')
    ? { code: 'usage', message: `${JSON.stringify(name)} is not an address, prefix or name` }
    : { code: 'unknown-node', message: `no node is named ${name}: starling peers lists the nodes` }
}
