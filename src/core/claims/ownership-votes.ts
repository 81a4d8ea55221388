/** Counts the votes that nodes publish on who holds a contested prefix. */

import type { Prefix } from '../ip/prefix.ts'
import type { NodeId, OwnershipVote } from '../records/record.ts'

export class OwnershipVotes {
  /** The votes on who owns each disputed prefix: prefix → candidate → voters. */
  readonly #votersByPrefix = new Map<string, Map<NodeId, Set<NodeId>>>()

  /** Replaces one node's votes on who owns disputed prefixes. Returns the prefixes that must be re-evaluated. */
  update(
    witness: NodeId,
    change: { before: readonly OwnershipVote[]; after: readonly OwnershipVote[] },
  ): Prefix[] {
    for (const { prefix, holder } of change.before) {
      const holders = this.#votersByPrefix.get(prefix.text)
      const voters = holders?.get(holder)
      voters?.delete(witness)
      if (voters?.size === 0) holders?.delete(holder)
      if (holders?.size === 0) this.#votersByPrefix.delete(prefix.text)
    }
    for (const { prefix, holder } of change.after) {
      const holders = this.#votersByPrefix.get(prefix.text) ?? new Map<NodeId, Set<NodeId>>()
      holders.set(holder, (holders.get(holder) ?? new Set()).add(witness))
      this.#votersByPrefix.set(prefix.text, holders)
    }
    return [...change.before, ...change.after].map(({ prefix }) => prefix)
  }

  /** Counts the nodes that report `holder` as the prefix's holder, excluding the holder itself. */
  countVotes(prefix: Prefix, holder: NodeId): number {
    const voters = this.#votersByPrefix.get(prefix.text)?.get(holder)
    return voters ? voters.size - Number(voters.has(holder)) : 0
  }

  /** True if the node `witness` votes for `holder` as the prefix's holder. A vote for itself does not count. */
  hasVotedFor(witness: NodeId, prefix: Prefix, holder: NodeId): boolean {
    return (
      witness !== holder &&
      this.#votersByPrefix.get(prefix.text)?.get(holder)?.has(witness) === true
    )
  }

  /** Returns each node that is reported to have held the prefix, paired with the nodes that report it. */
  votersByHolder(prefix: Prefix): Iterable<readonly [NodeId, ReadonlySet<NodeId>]> {
    return this.#votersByPrefix.get(prefix.text) ?? []
  }
}
