/** Resolves a name on the command line to a node or a container. */

import type { ApiClient } from '../api/client.ts'
import { errorCodeOf } from '../ports/errors.ts'
import { type CliFeatures, loadFeatureCommands, type NameLookupResult } from './feature.ts'
import { fetchStatus, mutatingCallTimeoutMs } from './session.ts'

/**
 * Looks a name up as a node first, and then as a container. To select a container that has the same name as a node,
 * use its fully qualified name.
 */
export async function resolveNodeOrContainer(
  agent: ApiClient,
  name: string,
  features: CliFeatures,
): Promise<NameLookupResult> {
  try {
    const node = await agent.call('ExplainNode', { node: name }, mutatingCallTimeoutMs)
    return { node, addresses: node.peer.nextHops }
  } catch (thrown) {
    if (errorCodeOf(thrown) !== 'unknown-node') throw thrown
  }
  const status = await fetchStatus(agent)
  let previousMiss: NameLookupResult | undefined
  const commands = await loadFeatureCommands(features)
  const finders = [
    ...commands.map(({ findServiceAddress }) => findServiceAddress),
    ...commands.map(({ findContainer }) => findContainer),
  ]
  for (const find of finders) {
    const named = await find?.({ agent, status, name, previousMiss })
    if (named && !('code' in named && named.code === 'unknown-node')) return named
    previousMiss = named ?? previousMiss
  }
  if (previousMiss) return previousMiss
  return name.includes('/')
    ? { code: 'usage', message: `${JSON.stringify(name)} is not an address, prefix or name` }
    : { code: 'unknown-node', message: `no node is named ${name}: starling peers lists the nodes` }
}
