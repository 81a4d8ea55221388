/** Converts the file `compose-projects` of 0.4.0. */

interface StoredProjects {
  readonly projects: readonly { readonly needsIsolation: boolean }[]
  readonly containers?: readonly unknown[]
}

/** 0.4.0 declared no containers, and did not count the internal services that it could tell by their MAC address. */
export function migrateComposeProjects<T extends StoredProjects>(stored: T): T {
  if (stored.containers) return stored
  const mayHideInternal = stored.projects.some(({ needsIsolation }) => needsIsolation)
  return {
    ...stored,
    containers: [],
    formerMacs: [],
    ...(mayHideInternal && { expected: 'internal' }),
  }
}
