/**
 * Holds the secret cluster keys of a running agent. The core decides which keys are accepted, but sees only their ids.
 */

import type { Config } from '../config/derived.ts'
import { readKeyHistory } from '../config/key-changes.ts'
import { formatConfigProblem } from '../config/source.ts'
import type { Keyring } from '../core/admission/keyring.ts'
import { clusterKeyFromHex, createKeyring } from '../wire/cluster-key.ts'
import { classifyKey, isTaken, type KeyHistory } from '../wire/key-history.ts'

export class ClusterKeys {
  /** The keyring at start-up. Undefined without a cluster key. */
  readonly keyring: Keyring | undefined
  readonly #keyFile: string | undefined
  readonly #additionalKeys: readonly string[]
  readonly #additionalSecrets: readonly Uint8Array[]
  #history: KeyHistory | undefined
  #secretsById = new Map<string, Uint8Array>()

  constructor(config: Config) {
    const { clusterKey: key, keyChanges: changes } = config
    this.#keyFile = config.clusterKeyFile
    this.#additionalKeys = config.clusterKeysAccepted
    this.#additionalSecrets = this.#additionalKeys.map((each) => Buffer.from(each, 'hex'))
    this.keyring = key === undefined ? undefined : this.#use({ key, changes })
  }

  /** Reads the key file again. Returns an error message on failure. A running agent never returns to an older key. */
  reload(): Keyring | string {
    if (this.#keyFile === undefined) return 'this agent has no clusterKeyFile to read'
    const history = readKeyHistory(this.#keyFile, 'clusterKeyFile')
    if ('mend' in history) return formatConfigProblem(history)
    // An unrelated key has been put there by hand. Another key of this cluster may undo a lock-out.
    const fault = this.#findFault(history)
    if (fault && (this.#isOlder(history) || this.#isOfOwnLineage(history)))
      return `${this.#keyFile} ${fault}`
    return this.#use(history.key === this.#history?.key ? this.#history : history)
  }

  /** Says what keeps the key file from giving the agent its key at the next start. Undefined if nothing does. */
  findKeyFileFault(): string | undefined {
    if (this.#keyFile === undefined) return undefined
    const history = readKeyHistory(this.#keyFile, 'clusterKeyFile')
    if ('mend' in history) return `is unusable (${history.where}: ${history.message})`
    // `starling key` writes a newer key just before it tells the agent.
    return this.#findFault(history)
  }

  /** Returns the keys with these ids, followed by the additional keys from `clusterKeyAccept`. */
  acceptedKeys(ids: readonly string[]): Uint8Array[] {
    return [...ids.flatMap((id) => this.#secretsById.get(id) ?? []), ...this.#additionalSecrets]
  }

  /** Returns undefined if the agent has this key, or would take it. */
  #findFault(history: KeyHistory): string | undefined {
    const own = this.#history
    if (!own || history.key === own.key || isTaken(classifyKey(history, own))) return undefined
    return `has ${this.#isOlder(history) ? 'an older' : 'another'} key than the agent`
  }

  #isOlder(history: KeyHistory): boolean {
    return this.#history !== undefined && isTaken(classifyKey(this.#history, history))
  }

  #isOfOwnLineage({ key }: KeyHistory): boolean {
    return clusterKeyFromHex(key).lineage === clusterKeyFromHex(this.#history?.key ?? '').lineage
  }

  #use(history: KeyHistory): Keyring {
    const { key, changes } = history
    // Keep the previous key, because the core switches only after this call has returned.
    const keys = [key, ...changes.map(({ former }) => former), this.#history?.key ?? key]
    this.#history = history
    this.#secretsById = new Map(
      keys.map((each) => [clusterKeyFromHex(each).id, Buffer.from(each, 'hex')]),
    )
    return createKeyring(key, changes, this.#additionalKeys)
  }
}
