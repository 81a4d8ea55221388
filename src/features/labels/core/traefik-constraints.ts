/**
 * Keeps a container from Traefik if the labels that it lacks on the socket might make Traefik refuse it. A constraint
 * such as !Label(`zone`, `internal`) is true for a container whose label `zone` is not shared.
 */

import type { Label } from '../../../core/addresses/workload.ts'
import { fnv1a } from '../../../core/text/fnv1a.ts'
import { isUnderPrefix, type SharedContainer } from './list.ts'

/** The keys of the labels that the constraints of this host's proxies name, or `unknown` if those cannot be read. */
export type ConstrainedKeys = readonly string[] | 'unknown'

const traefikPrefix = 'traefik'

/** Returns undefined unless one of the texts, which are Traefik's flags, variables and files, sets up its provider. */
export function constrainedKeysIn(texts: readonly string[]): ConstrainedKeys | undefined {
  if (!texts.some((text) => /providers[._]docker|providers\b.*\bdocker\b/is.test(text)))
    return undefined
  const calls = texts.flatMap((text) => [
    ...text.matchAll(/\bLabel(?:Regex)?\s*\(\s*(?:\\?[`"]([^`"\\]+)\\?[`"])?/g),
  ])
  const keys = calls.flatMap(([, key]) => key ?? [])
  // A key may be written with escapes, which only Traefik and its file's format understand.
  return keys.length < calls.length ? 'unknown' : [...new Set(keys)]
}

/**
 * Stands for a label that is not shared, without telling its key. `+` marks one that the operator has set. All of
 * Traefik's own labels have one digest, because any of them may protect the site.
 */
export const digestOfHiddenKey = (key: string, origin: 'operator' | 'other'): string =>
  (origin === 'operator' ? '+' : '') +
  (fnv1a(isUnderPrefix([key], traefikPrefix) ? traefikPrefix : key) >>> 0).toString(36)

export const isForTraefik = ({ labels }: Pick<SharedContainer, 'labels'>): boolean =>
  labels.some((label) => isUnderPrefix(label, traefikPrefix))

/** Returns the keys that Traefik needs and that the container does not share. `*` stands for any. */
export function keysHiddenFromTraefik(
  { hidden, labels }: SharedContainer,
  constrained: ConstrainedKeys,
  selects: (label: Label) => boolean,
): string[] {
  const keys = constrained === 'unknown' ? [] : constrained
  // Version 0.5.0 does not say what it hides.
  if (!hidden)
    return keys.filter((key) => !selects([key, '']) && !labels.some(([each]) => each === key))
  const digests = hidden.map((each) => each.replace('+', ''))
  const mayMatter = constrained === 'unknown' && hidden.some((each) => each.startsWith('+'))
  return [
    ...[traefikPrefix, ...keys].filter((key) => digests.includes(digestOfHiddenKey(key, 'other'))),
    ...(mayMatter ? ['*'] : []),
  ]
}
