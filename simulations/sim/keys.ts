/** Simulates the `starling key` commands. */

import { invariant } from '../../src/core/step/invariant.ts'
import {
  type ClusterKeyChange,
  clusterKeyFromHex,
  createKeyring,
} from '../../src/wire/cluster-key.ts'
import {
  applyInvitation,
  applyKeyChange,
  classifyKey,
  createKeyChange,
  isTaken,
  type KeyClassification,
  type KeyHistory,
  type KeyOffer,
  type KeyState,
  offerOfInvitation,
  offerOfLine,
} from '../../src/wire/key-history.ts'
import type { SimulatedCluster } from './cluster.ts'
import type { SimulatedHost } from './host.ts'

const newKey = ({ world }: SimulatedCluster): string =>
  Buffer.from(world.random.bytes(32)).toString('hex')

/** Gives all hosts the same new cluster key. Call it before they start. */
export function distributeClusterKey(cluster: SimulatedCluster): string {
  const key = newKey(cluster)
  for (const host of cluster.hosts) host.keyHistory = { key, changes: [] }
  return key
}

/**
 * Rotates the cluster key on `host`. The hosts in `excluded` do not get the new key. Returns the key change that the
 * remaining hosts must apply.
 */
export function rotateClusterKey(
  cluster: SimulatedCluster,
  host: SimulatedHost,
  excluded: readonly SimulatedHost[] = [],
): ClusterKeyChange {
  const view = host.agent?.view()
  invariant(
    view !== undefined && host.keyHistory !== undefined,
    'a running host with a key rotates',
  )
  const leaving = excluded.map(({ config }) => config.self)
  const change = createKeyChange(host.keyHistory, {
    random: newKey(cluster),
    keyIds: view.keyIds,
    staying: view.nodes.map(({ record }) => record.origin).filter((id) => !leaving.includes(id)),
    leaving,
  })
  switchClusterKey(host, change)
  return change
}

export function switchClusterKey(host: SimulatedHost, change: ClusterKeyChange): KeyClassification {
  const { keyHistory, agent } = host
  invariant(keyHistory !== undefined, 'the host has a key')
  const classification = classifyKey(
    offerOfLine(change),
    withLockOuts(keyHistory, host),
    host.config.self,
  )
  if (!isTaken(classification)) return classification
  // Use the agent's key ids only if the agent has loaded the current key. (The real `starling key` command waits for
  // the agent to load the key.)
  const keyIds = agent?.view().keyIds
  const isCurrent = keyIds?.[0] === clusterKeyFromHex(keyHistory.key).id
  writeKeyFile(host, applyKeyChange(keyHistory, change, isCurrent ? keyIds : undefined))
  return classification
}

/** Replaces the key file of a host whose agent is stopped. Its history does not lead to that key, and is ignored. */
export function copyKeyFile(key: string, host: SimulatedHost): void {
  host.keyHistory = { key, changes: [] }
}

/** Runs `starling up --join` on `host`, with an invitation from `source`. */
export function joinWithInvitation(source: SimulatedHost, host: SimulatedHost): void {
  const { keyHistory, agent } = source
  invariant(keyHistory !== undefined && agent !== undefined, 'a running host with a key invites')
  joinWithKey(offerOfInvitation(keyHistory, agent.view().keyIds), host)
}

export function joinWithKey(offer: KeyOffer, host: SimulatedHost): void {
  const { keyHistory } = host
  if (keyHistory && isTaken(classifyKey(offer, withLockOuts(keyHistory, host))))
    writeKeyFile(host, applyInvitation(keyHistory, offer))
}

const withLockOuts = (history: KeyHistory, { store }: SimulatedHost): KeyState => ({
  ...history,
  lockedOut: store.load().own.rotation?.lockedOut ?? [],
})

function writeKeyFile(host: SimulatedHost, history: KeyHistory): void {
  host.keyHistory = history
  host.command({ type: 'switch-key', keyring: createKeyring(history.key, history.changes) })
}

/** Runs `starling evict` on every host, for the nodes that are gone or that a rotation waits for in vain. */
export function evictGoneNodes(
  cluster: SimulatedCluster,
  isSpared: (node: string) => boolean = () => false,
): void {
  const present = new Set(cluster.hosts.map(({ config }) => config.self))
  for (const host of cluster.running) {
    const { problems = [], nodes = [] } = host.agent?.view() ?? {}
    const absent = problems.flatMap((each) =>
      each.code === 'key-rotating' ? each.absent.map(({ id }) => id) : [],
    )
    const gone = nodes.map(({ record }) => record.origin).filter((node) => !present.has(node))
    for (const node of [...absent, ...gone])
      if (!isSpared(node)) host.command({ type: 'evict', node })
  }
}
