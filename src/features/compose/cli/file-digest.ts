/** Sums up what a file runs, so that hosts can tell one project from another of the same name. */

import { hash } from 'node:crypto'
import { compareStrings } from '../../../core/text/compare-strings.ts'
import type { Project } from '../core/plan/project.ts'

/**
 * Leaves out the host's paths, the keys that versions of Compose print differently, and the services with profiles,
 * which Compose may be unable to read on a host that does not run them.
 */
export function digestOfFile({ services }: Project): string {
  const described = sorted([...services].filter(([, { profiles }]) => !profiles)).map(
    ([name, service]) => [
      name,
      service.image ?? '',
      service.entrypoint ?? [],
      service.command ?? [],
      sorted(Object.entries(service.environment ?? {})),
      sorted(Object.entries(service.labels ?? {})),
      Object.keys(service.networks ?? {}).sort(),
      (service.ports ?? []).map(({ target }) => target),
      (service.volumes ?? []).map(({ type, source, target }) => [
        type === 'volume' && source,
        target,
      ]),
    ],
  )
  // It is kept short, because the variables may be passwords.
  return hash('sha256', JSON.stringify(described)).slice(0, 6)
}

const sorted = <T>(entries: [string, T][]): [string, T][] =>
  entries.sort(([a], [b]) => compareStrings(a, b))
