/**
 * Mutates valid values and bytes with a seeded generator. Most results stay almost valid, because such inputs find the
 * most bugs.
 */

export class FuzzRandom {
  #state: number

  constructor(seed: number) {
    this.#state = seed >>> 0
  }

  /** Mulberry32. Returns a number from 0 to below 1. */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) >>> 0
    let mixed = this.#state
    mixed = Math.imul(mixed ^ (mixed >>> 15), mixed | 1)
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61)
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32
  }

  below(bound: number): number {
    return Math.floor(this.next() * bound)
  }

  pick<T>(items: readonly T[]): T {
    return items[this.below(items.length)] as T
  }
}

const edgeCaseValues: readonly unknown[] = [
  ...[null, true, false, 0, -0, -1, 1.5, 2 ** 31, 2 ** 32, 2 ** 53 - 1, 2 ** 53, 2n ** 63n],
  ...[Number.NaN, Number.POSITIVE_INFINITY, new Date(0), new Set([1]), /x/, new Error('x')],
  ...['', ' ', '0', 'x'.repeat(300), '\u0000', '\u001b[2J', '\u202e', '\ud800', '__proto__'],
  ...['0.0.0.0/0', '::/0', '10.0.0.0/8', '10.0.0.1/8', '1.2.3.4', '01.2.3.4', 'fe80::1%eth0'],
  ...['::ffff:10.0.0.1', '999.1.1.1', '/ip4/10.0.0.1/tcp/1', '/dns4/x/tcp/1'],
  ...[[], [[]], {}, { __proto__: null }, { constructor: 1 }, new Uint8Array(), new Uint8Array(70)],
]

/** Returns a copy of `value` with a few changes somewhere inside. */
export function mutateValue(value: unknown, random: FuzzRandom): unknown {
  let changed = value
  for (let count = 1 + random.below(3); count > 0; count -= 1) changed = mutateOnce(changed, random)
  return changed
}

/** Returns a copy of the bytes with a few changes. */
export function mutateBytes(bytes: Uint8Array, random: FuzzRandom): Uint8Array {
  let changed = new Uint8Array(bytes)
  for (let count = 1 + random.below(4); count > 0; count -= 1)
    changed = mutateBytesOnce(changed, random)
  return changed
}

function mutateOnce(value: unknown, random: FuzzRandom): unknown {
  // Most changes go to nested values.
  if (Array.isArray(value) && value.length > 0 && random.next() < 0.75) {
    const at = random.below(value.length)
    return value.map((item, index) => (index === at ? mutateOnce(item, random) : item))
  }
  if (isPlainObject(value) && random.next() < 0.8) {
    const keys = Object.keys(value)
    const key = random.pick(keys)
    if (key !== undefined) return { ...value, [key]: mutateOnce(value[key], random) }
  }
  return mutateTopLevel(value, random)
}

function mutateTopLevel(value: unknown, random: FuzzRandom): unknown {
  if (Array.isArray(value)) {
    switch (random.below(5)) {
      case 0:
        return value.slice(1)
      case 1:
        return [...value, ...value]
      case 2:
        return [...value, random.pick(edgeCaseValues)]
      case 3:
        return Array.from({ length: random.below(1_000) }, () => value[0])
      default:
        return random.pick(edgeCaseValues)
    }
  }
  if (isPlainObject(value)) {
    const entries = Object.entries(value)
    return random.next() < 0.7
      ? Object.fromEntries(entries.filter(() => random.next() < 0.8))
      : random.pick(edgeCaseValues)
  }
  if (typeof value === 'string' && random.next() < 0.6) return mutateText(value, random)
  if (typeof value === 'number' && random.next() < 0.5)
    return value + random.pick([1, -1, 0.5, 1e9])
  if (value instanceof Uint8Array && random.next() < 0.8) return mutateBytesOnce(value, random)
  return random.pick(edgeCaseValues)
}

function mutateText(text: string, random: FuzzRandom): string {
  const at = random.below(text.length + 1)
  const inserted = random.pick(['', '0', '/', '.', ':', '%', '\u0000', '\u200b', '99', 'é', ' '])
  return text.slice(0, at) + inserted + text.slice(at + random.below(3))
}

function mutateBytesOnce(bytes: Uint8Array, random: FuzzRandom): Uint8Array<ArrayBuffer> {
  const at = random.below(bytes.length + 1)
  const head = bytes.subarray(0, at)
  const tail = bytes.subarray(at)
  switch (random.below(5)) {
    case 0:
      return new Uint8Array(head)
    case 1:
      return concatBytes(head, Uint8Array.of(random.below(256)), tail)
    case 2:
      return concatBytes(head, tail.subarray(1 + random.below(4)))
    case 3:
      return concatBytes(head, head.subarray(0, 64), tail)
    default: {
      const copy = new Uint8Array(bytes)
      if (at < copy.length)
        copy[at] = random.pick([0, 0xff, 0x80, 0xc1, 0xdd, 0x7f, random.below(256)])
      return copy
    }
  }
}

function concatBytes(...parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const part of parts) {
    whole.set(part, at)
    at += part.length
  }
  return whole
}

const isPlainObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype
