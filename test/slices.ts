/** Divides the real-host tests into a fixed set, which `.ci/run` always runs, and slices, of which it runs one. */

import { matchesGlob } from 'node:path'
import { type Durations, secondsOf } from './durations.ts'
import { concurrencyLimitOf, needsRealHost } from './tiers.ts'

export const sliceNumbers: readonly number[] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]

/**
 * The fixed set: the files with the main case of each part of the product. A file here costs every run its whole
 * duration, ten times as much as in a slice, so name the shortest one that shows the part working.
 */
export const mainCaseGlobs: ReadonlyMap<string, string> = new Map([
  ['netlink', 'test/adapters/netlink/{conformance,host,routes}.test.ts'],
  ['firewall', 'test/adapters/firewall/firewall.test.ts'],
  ['forwarding', 'test/e2e/drawn-firewalls/promise.test.ts'],
  ['routes', 'test/e2e/{demo,repair}.test.ts'],
  ['tunnel', 'test/features/services/e2e/cluster.test.ts'],
  ['encryption', 'test/features/policy+services/e2e/isolation.test.ts'],
  ['upgrade', 'test/e2e/released.test.ts'],
  ['chaos', 'test/simulations/chaos/e2e/encryption.test.ts'],
  // The runtimes.
  ['docker', 'test/runtimes/up.test.ts'],
  ['podman', 'test/runtimes/up.test.ts'],
  ['cni', 'test/features/cni/e2e/containerd.test.ts'],
  ['nomad', 'test/features/cni/runtimes/nomad.test.ts'],
  ['kubernetes', 'test/features/kubernetes/runtimes/kubernetes.test.ts'],
  // The other features.
  ['compose', 'test/runtimes/up.test.ts'],
  ['discovery', 'test/features/discovery/e2e/discover.test.ts'],
  ['fast-path', 'test/features/fast-path/e2e/any-kernel.test.ts'],
  ['image', 'test/features/image/runtimes/other-dockers.test.ts'],
  ['metrics', 'test/features/metrics/e2e/metrics.test.ts'],
  ['names', 'test/runtimes/up.test.ts'],
  ['page', 'test/features/page/e2e/page.test.ts'],
  ['policy', 'test/features/policy/e2e/projects.test.ts'],
  ['services', 'test/features/services/e2e/cluster.test.ts'],
  ['stellar', 'test/features/stellar/e2e/stellar.test.ts'],
])

export interface Division {
  readonly fixed: readonly string[]
  /** The files of each slice, by its number. */
  readonly slices: ReadonlyMap<number, readonly string[]>
}

/** Puts each real-host test of `files` into the fixed set or one slice. The slices take about equally long. */
export function divideTests(files: readonly string[], durations: Durations): Division {
  const isFixed = (file: string): boolean =>
    mainCaseGlobs.values().some((glob) => matchesGlob(file, glob))
  // A file takes its share of the machine, which is larger if fewer others may run beside it.
  const costOf = (file: string): number => secondsOf(file, durations) / concurrencyLimitOf(file)
  const tests = files.filter(needsRealHost).sort()
  const slices = sliceNumbers.map((number) => ({ number, files: [] as string[], cost: 0 }))
  for (const file of tests.filter((each) => !isFixed(each)).sort((a, b) => costOf(b) - costOf(a))) {
    const shortest = slices.reduce((a, b) => (b.cost < a.cost ? b : a))
    shortest.files.push(file)
    shortest.cost += costOf(file)
  }
  return {
    fixed: tests.filter(isFixed),
    slices: new Map(slices.map((slice) => [slice.number, slice.files])),
  }
}

/** Chooses by the commit's hash, so that a repeated run, also in a shallow clone, has the same slice. */
export const sliceOfCommit = (hash: string): number =>
  1 + (Number.parseInt(hash.slice(0, 7), 16) % sliceNumbers.length)
