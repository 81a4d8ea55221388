/**
 * A map keyed by IP prefix, implemented as a path-compressed binary trie. Given a prefix, it finds the keys that
 * contain it and the keys that it contains.
 */

import { addressBitLength, type Family } from './address.ts'
import type { Prefix } from './prefix.ts'

interface TrieNode<V> {
  /** The node stands for the first `length` bits of this key. A prefix of its own would double a branch's memory. */
  readonly sample: Prefix
  readonly length: number
  /** Undefined if this trie node exists only as a branching point. */
  value: V | undefined
  zero: TrieNode<V> | undefined
  one: TrieNode<V> | undefined
}

export class PrefixTrie<V> {
  readonly #roots = new Map<Family, TrieNode<V>>()

  get(key: Prefix): V | undefined {
    let node = this.#roots.get(key.family)
    while (node && covers(node, key)) {
      if (node.length === key.length) return node.value
      node = bitAt(key, node.length) ? node.one : node.zero
    }
    return undefined
  }

  set(key: Prefix, value: V): void {
    const inserted = insert(this.#roots.get(key.family), key, value)
    this.#roots.set(key.family, inserted)
  }

  delete(key: Prefix): void {
    const root = this.#roots.get(key.family)
    if (!root) return
    const rest = remove(root, key)
    if (rest) this.#roots.set(key.family, rest)
    else this.#roots.delete(key.family)
  }

  /** Yields the values of all keys that contain `key`, including itself, shortest first. */
  *valuesContaining(key: Prefix): Generator<V> {
    yield* this.#ancestorValues(key)
    const own = this.get(key)
    if (own !== undefined) yield own
  }

  /** Yields the values of all keys inside `key`, including itself, in ascending order. */
  *valuesWithin(key: Prefix): Generator<V> {
    let node = this.#roots.get(key.family)
    while (node && node.length < key.length) node = bitAt(key, node.length) ? node.one : node.zero
    if (node && commonPrefixLength(node.sample, key) === key.length) yield* valuesOf(node)
  }

  /** Yields the values of all keys that overlap `key`. */
  *overlapping(key: Prefix): Generator<V> {
    yield* this.#ancestorValues(key)
    yield* this.valuesWithin(key)
  }

  overlaps(key: Prefix): boolean {
    return !this.overlapping(key).next().done
  }

  /** Yields all values in ascending order of their keys. */
  *values(): Generator<V> {
    for (const family of [4, 6] as const) {
      const root = this.#roots.get(family)
      if (root) yield* valuesOf(root)
    }
  }

  /** Yields the values of all stored prefixes that contain `key`, excluding `key` itself. */
  *#ancestorValues(key: Prefix): Generator<V> {
    let node = this.#roots.get(key.family)
    while (node && node.length < key.length && covers(node, key)) {
      if (node.value !== undefined) yield node.value
      node = bitAt(key, node.length) ? node.one : node.zero
    }
  }
}

/** The trie may change between two values. Every value that stays in it is still yielded. */
function* valuesOf<V>(root: TrieNode<V>): Generator<V> {
  const pending = [root]
  for (let node = pending.pop(); node; node = pending.pop()) {
    if (node.one) pending.push(node.one)
    if (node.zero) pending.push(node.zero)
    if (node.value !== undefined) yield node.value
  }
}

function insert<V>(node: TrieNode<V> | undefined, key: Prefix, value: V): TrieNode<V> {
  const shared = node ? Math.min(node.length, commonPrefixLength(node.sample, key)) : key.length
  const top = node?.length === shared ? node : createBranchNode(key, shared, node)
  if (shared === key.length) top.value = value
  else if (bitAt(key, shared)) top.one = insert(top.one, key, value)
  else top.zero = insert(top.zero, key, value)
  return top
}

function createBranchNode<V>(
  sample: Prefix,
  length: number,
  child: TrieNode<V> | undefined,
): TrieNode<V> {
  const isOne = child !== undefined && bitAt(child.sample, length)
  const [zero, one] = isOne ? [undefined, child] : [child, undefined]
  return { sample, length, value: undefined, zero, one }
}

function remove<V>(node: TrieNode<V>, key: Prefix): TrieNode<V> | undefined {
  if (!covers(node, key)) return node
  if (node.length === key.length) node.value = undefined
  else if (bitAt(key, node.length)) node.one = node.one && remove(node.one, key)
  else node.zero = node.zero && remove(node.zero, key)
  if (node.value !== undefined || (node.zero && node.one)) return node
  return node.zero ?? node.one
}

const covers = ({ sample, length }: TrieNode<unknown>, key: Prefix): boolean =>
  commonPrefixLength(sample, key) >= length

function bitAt(key: Prefix, index: number): boolean {
  const shift = addressBitLength(key.family) - 1 - index
  // An IPv4 address fits in a number, so shift it as one. Shifting a bigint would allocate on every call.
  if (key.family === 4) return ((Number(key.first) >>> shift) & 1) === 1
  return ((key.first >> BigInt(shift)) & 1n) === 1n
}

function commonPrefixLength(a: Prefix, b: Prefix): number {
  const lengthMax = Math.min(a.length, b.length)
  if (a.family === 4) return Math.min(lengthMax, Math.clz32(Number(a.first) ^ Number(b.first)))
  const difference = a.first ^ b.first
  if (difference === 0n) return lengthMax
  return Math.min(lengthMax, addressBitLength(a.family) - bitLength(difference))
}

function bitLength(value: bigint): number {
  let rest = value
  let shiftedBits = 0
  while (rest > 0xffffffffn) {
    rest >>= 32n
    shiftedBits += 32
  }
  return shiftedBits + 32 - Math.clz32(Number(rest))
}
