/** Simulates the `starling key` commands. */

import { invariant } from '../../src/core/step/invariant.ts'
import {
  type ClusterKeyChange,
  createClusterKey,
  createKeyring,
} from '../../src/wire/cluster-key.ts'
import {
  applyKeyChange,
  classifyKeyChange,
  createKeyChange,
  type KeyChangeClassification,
} from '../../src/wire/key-history.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'

const newKey = ({ world }: SimulatedCluster): string =>
  Buffer.from(world.random.bytes(32)).toString('hex')

/** Gives all hosts the same new cluster key. Call it before they start. */
export function distributeClusterKey(swarm: SimulatedCluster): void {
  const key = newKey(swarm)
  for (const host of swarm.hosts) host.keyFiles = { key, changes: [] }
}

/**
 * Rotates the cluster key on `host`. The hosts in `without` do not get the new key. Returns the key change that the
 * remaining hosts must apply.
 */
export function rotateClusterKey(
  swarm: SimulatedCluster,
  host: SimulatedHost,
  without: readonly SimulatedHost[] = [],
): ClusterKeyChange {
  const view = host.agent?.view()
  invariant(view !== undefined && host.keyFiles !== undefined, 'a running host with a key rotates')
  const leaving = without.map(({ config }) => config.self)
  const line = createKeyChange(host.keyFiles, {
    key: newKey(swarm),
    // Pass microseconds despite the field's name, so that key rotations within the same millisecond are still ordered.
    wallMs: swarm.world.now * 1_000,
    keyIds: view.keyIds,
    staying: view.nodes.map(({ record }) => record.origin).filter((id) => !leaving.includes(id)),
    leaving,
  })
  switchClusterKey(host, line)
  return line
}

export function switchClusterKey(
  host: SimulatedHost,
  line: ClusterKeyChange,
): KeyChangeClassification {
  const { keyFiles, agent } = host
  invariant(keyFiles !== undefined, 'the host has a key')
  const standing = classifyKeyChange(line, keyFiles)
  if (standing !== 'next' && standing !== 'winning-rival') return standing
  // Use the key ids that the agent reports only if it has loaded the current key files. The real `starling key`
  // command never sees outdated ids, because it waits for the agent to load the files.
  const keyIds = agent?.view().keyIds
  const isCurrent = keyIds?.[0] === createClusterKey(keyFiles.key).id
  const { key, changes } = applyKeyChange(keyFiles, line, isCurrent ? keyIds : undefined)
  host.keyFiles = { key, changes }
  host.command({ type: 'switch-key', keyring: createKeyring(key, changes) })
  return standing
}
