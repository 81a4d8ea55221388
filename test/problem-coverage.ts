/**
 * Finds the problem codes that no system test has triggered on a real agent. If the slices ran apart, run this file
 * with the `LAB_SEEN_CODES` files of all runs as its arguments.
 */

import { readFileSync } from 'node:fs'
import { isProblemDefinition } from '../src/messages/catalogue.ts'
import { messages } from './all-features.ts'

/**
 * Problem codes that the system tests need not trigger. Each code maps to the test that covers it instead.
 *
 * These codes must be listed by hand, because their tests either start no real agent in a lab, or run after the system
 * tests.
 */
const codesTestedElsewhere: ReadonlyMap<string, string> = new Map([
  ['bridge-netfilter-off', 'Kubernetes'],
  ['kubernetes-failed', 'Kubernetes'],
  ['compose-detached', "Compose's lifecycle"],
  ['compose-files-differ', "Compose's second day"],
  ['compose-name-hidden', 'existing-workloads'],
  ['compose-separate-data', "Compose's whose data"],
  ['compose-unprotected', "Compose's lifecycle"],
  ['dnat-dropped', 'firewalls'],
  ['docker-containers-down', 'existing-workloads'],
  ['docker-dns-global', 'existing-workloads'],
  ['docker-network-missing', 'existing-workloads'],
  ['fast-path-saved', 'any-kernel'],
  ['key-outdated', 'set-and-key-rotation'],
  ['key-rotating', 'set-and-key-rotation'],
  ['setting-staged', 'set-and-key-rotation'],
  ['image-label-ignored', 'projects of real runtimes'],
  ['label-in-pod', 'projects of real runtimes'],
  ['podman-database-missing', 'projects of real runtimes'],
  ['label-on-shared-network', 'projects of real runtimes'],
  ['labels-from-image', 'Traefik'],
  ['labels-left-out', 'Traefik'],
  ['labels-off-network', 'Traefik'],
  ['labels-reader-refused', 'Traefik'],
  ['labels-reader-wrong', 'Traefik'],
  ['labels-socket-full', 'Traefik'],
  ['labels-socket-failed', 'Traefik'],
  ['labels-withheld', 'Traefik'],
  ['lost-at-boot', 'bridge-netfilter'],
  ['lists-missing', 'lists in the core'],
  ['records-differ', 'convergence in the core'],
  ['members-left-out', 'full lists in the core'],
  ['names-left-out', 'full lists in the core'],
  ['services-left-out', 'full lists in the core'],
  ['version-unsupported', 'versions in the core'],
  ['not-converged', 'convergence in the core'],
  ['monitor-died', "netlink's monitor"],
  ['network-preceded', "CNI's network file"],
  ['network-unwritten', "CNI's network file"],
])

/** Prints each problem that none of the `LAB_SEEN_CODES` files has. Returns true if there is no such problem. */
export function checkAllProblemsWereCaused(seenCodesFiles: readonly string[]): boolean {
  const seen = new Set(seenCodesFiles.flatMap((file) => readFileSync(file, 'utf8').split('\n')))
  const uncaused = [...messages].filter(
    ([code, definition]) =>
      isProblemDefinition(definition) && !seen.has(code) && !codesTestedElsewhere.has(code),
  )
  for (const [code] of uncaused)
    console.log(`✖ no test has caused the problem ${code} on a real agent`)
  return uncaused.length === 0
}

if (import.meta.main) process.exitCode = checkAllProblemsWereCaused(process.argv.slice(2)) ? 0 : 1
