/**
 * Holds the secret cluster keys of a running agent. The core decides which keys are accepted, but sees only their ids.
 */

import type { Config } from '../config/derived.ts'
import { readKeyHistory } from '../config/key-changes.ts'
import { formatConfigProblem } from '../config/source.ts'
import type { Keyring } from '../core/admission/keyring.ts'
import { clusterKeyFromHex, createKeyring } from '../wire/cluster-key.ts'
import type { KeyHistory } from '../wire/key-history.ts'

export class ClusterKeys {
  /** The keyring at start-up. Undefined without a cluster key. */
  readonly keyring: Keyring | undefined
  readonly #keyFile: string | undefined
  readonly #additionalKeys: readonly Uint8Array[]
  readonly #secretsById = new Map<string, Uint8Array>()

  constructor(config: Config) {
    const { clusterKey: key, keyChanges: changes } = config
    this.#keyFile = config.clusterKeyFile
    this.#additionalKeys = config.clusterKeysAccepted.map((each) => Buffer.from(each, 'hex'))
    this.keyring = key === undefined ? undefined : this.#add({ key, changes })
  }

  /** Reads the key file again. Returns an error message on failure. */
  reload(): Keyring | string {
    if (this.#keyFile === undefined) return 'this agent has no clusterKeyFile to read'
    const history = readKeyHistory(this.#keyFile, 'clusterKeyFile')
    return 'mend' in history ? formatConfigProblem(history) : this.#add(history)
  }

  /** Returns the keys with these ids, followed by the additional keys from `clusterKeyAccept`. */
  acceptedKeys(ids: readonly string[]): Uint8Array[] {
    return [...ids.flatMap((id) => this.#secretsById.get(id) ?? []), ...this.#additionalKeys]
  }

  #add({ key, changes }: KeyHistory): Keyring {
    for (const each of [key, ...changes.map(({ former }) => former)])
      this.#secretsById.set(clusterKeyFromHex(each).id, Buffer.from(each, 'hex'))
    return createKeyring(key, changes)
  }
}
