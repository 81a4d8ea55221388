/** Does on simulated hosts what `starling key` does on real ones. */

import { invariant } from '../../src/core/step/invariant.ts'
import { clusterKeyOf, type KeyChange, keyringOf } from '../../src/wire/cluster-key.ts'
import { newChange, type Standing, standingOf, withChange } from '../../src/wire/key-history.ts'
import type { Host } from './host.ts'
import type { Swarm } from './swarm.ts'

const newKey = ({ world }: Swarm): string => Buffer.from(world.random.bytes(32)).toString('hex')

/** Called before the hosts start. */
export function giveKey(swarm: Swarm): void {
  const key = newKey(swarm)
  for (const host of swarm.hosts) host.keyFiles = { key, changes: [] }
}

/** Returns the line for the other hosts. */
export function rotateKey(swarm: Swarm, host: Host, without: readonly Host[] = []): KeyChange {
  const view = host.agent?.view()
  invariant(view !== undefined && host.keyFiles !== undefined, 'a running host with a key rotates')
  const leaving = without.map(({ config }) => config.self)
  const line = newChange(host.keyFiles, {
    key: newKey(swarm),
    // In microseconds, so that even rotations of the same millisecond have an order.
    wallMs: swarm.world.now * 1_000,
    keyIds: view.keyIds,
    staying: view.nodes.map(({ record }) => record.origin).filter((id) => !leaving.includes(id)),
    leaving,
  })
  switchKey(host, line)
  return line
}

export function switchKey(host: Host, line: KeyChange): Standing {
  const { keyFiles, agent } = host
  invariant(keyFiles !== undefined, 'the host has a key')
  const standing = standingOf(line, keyFiles)
  if (standing !== 'next' && standing !== 'winning-rival') return standing
  // The real command first waits until the agent has read the files as they are.
  const keyIds = agent?.view().keyIds
  const isCurrent = keyIds?.[0] === clusterKeyOf(keyFiles.key).id
  const { key, changes } = withChange(keyFiles, line, isCurrent ? keyIds : undefined)
  host.keyFiles = { key, changes }
  host.command({ type: 'switch-key', keyring: keyringOf(key, changes) })
  return standing
}
