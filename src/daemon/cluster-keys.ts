/**
 * Holds the secret cluster keys of a running agent. The core decides which keys are accepted, but sees only their ids.
 */

import type { Config } from '../config/derived.ts'
import { readKeyHistory } from '../config/key-changes.ts'
import { formatConfigProblem } from '../config/source.ts'
import type { Keyring } from '../core/admission/keyring.ts'
import { createClusterKey, createKeyring } from '../wire/cluster-key.ts'
import type { KeyHistory } from '../wire/key-history.ts'

export class ClusterKeys {
  /** The keyring at start-up. Undefined without a cluster key. */
  readonly keyring: Keyring | undefined
  readonly #file: string | undefined
  readonly #accepted: readonly Uint8Array[]
  readonly #secrets = new Map<string, Uint8Array>()

  constructor(config: Config) {
    const { clusterKey: key, keyChanges: changes } = config
    this.#file = config.clusterKeyFile
    this.#accepted = config.clusterKeysAccepted.map((each) => Buffer.from(each, 'hex'))
    this.keyring = key === undefined ? undefined : this.#add({ key, changes })
  }

  /** Reads the key file again. Returns an error message on failure. */
  reload(): Keyring | string {
    if (this.#file === undefined) return 'this agent has no clusterKeyFile to read'
    const history = readKeyHistory(this.#file, 'clusterKeyFile')
    return 'mend' in history ? formatConfigProblem(history) : this.#add(history)
  }

  /** Returns the keys with these ids, followed by the additional keys from `clusterKeyAccept`. */
  withIds(ids: readonly string[]): Uint8Array[] {
    return [...ids.flatMap((id) => this.#secrets.get(id) ?? []), ...this.#accepted]
  }

  #add({ key, changes }: KeyHistory): Keyring {
    for (const each of [key, ...changes.map(({ former }) => former)])
      this.#secrets.set(createClusterKey(each).id, Buffer.from(each, 'hex'))
    return createKeyring(key, changes)
  }
}
