/** Divides the real-host tests into a fixed set, which `.ci/run` always runs, and slices, of which it runs one. */

import { createHash } from 'node:crypto'
import { matchesGlob } from 'node:path'
import { type Durations, secondsOf } from './durations.ts'
import { tierOf } from './tiers.ts'

export const sliceNumbers: readonly number[] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]

/**
 * The files of the fixed set with the main case of each part of the product. A file here costs every run its whole
 * duration, fifteen times as much as in a slice, so name the shortest one that shows the part working.
 */
export const mainCaseGlobs: ReadonlyMap<string, string> = new Map([
  ['netlink', 'test/adapters/netlink/{conformance,host,routes}.test.ts'],
  ['firewall', 'test/adapters/firewall/firewall.test.ts'],
  ['forwarding', 'test/e2e/drawn-firewalls/promise.test.ts'],
  ['routes', 'test/e2e/{demo,repair}.test.ts'],
  ['tunnel', 'test/features/services/e2e/cluster.test.ts'],
  ['encryption', 'test/features/policy+services/e2e/isolation.test.ts'],
  ['upgrade', 'test/features/names+policy+services/e2e/released.test.ts'],
  ['chaos', 'test/simulations/chaos/e2e/encryption.test.ts'],
  ['package', 'test/packaging/deb.test.ts'],
  ['setup', 'test/setup/setup.test.ts'],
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
  ['labels', 'test/features/image+labels/runtimes/traefik.test.ts'],
  ['metrics', 'test/features/metrics/e2e/metrics.test.ts'],
  ['names', 'test/runtimes/up.test.ts'],
  ['page', 'test/features/page/e2e/page.test.ts'],
  ['policy', 'test/features/policy/e2e/projects.test.ts'],
  ['services', 'test/features/services/e2e/cluster.test.ts'],
  ['stellar', 'test/features/stellar/e2e/stellar.test.ts'],
])

/** A file that takes at most this long is in the fixed set too. */
const shortSecondsMax = 10

/**
 * The slices of the long files, chosen so that all slices take about equally long. Any other file gets its slice from
 * its name, so adding a file moves no other.
 */
export const sliceByLongFile: ReadonlyMap<string, number> = new Map([
  ['test/deploy/debian.test.ts', 1],
  ['test/features/image/runtimes/host.test.ts', 1],
  ['test/features/image/runtimes/host-with-old-docker.test.ts', 1],
  ['test/runtimes/host-changes/package.test.ts', 1],
  ['test/features/compose+labels/runtimes/traefik.test.ts', 2],
  ['test/features/fast-path+policy+services/e2e/security.test.ts', 8],
  ['test/e2e/attacks-by-record.test.ts', 3],
  ['test/features/compose/runtimes/drawn.test.ts', 3],
  ['test/features/services/e2e/lan.test.ts', 3],
  ['test/e2e/tunnel.test.ts', 4],
  ['test/simulations/chaos/e2e/all-faults.test.ts', 4],
  ['test/e2e/encryption.test.ts', 5],
  ['test/features/image/runtimes/cluster.test.ts', 5],
  ['test/runtimes/forward-policy.test.ts', 5],
  ['test/e2e/forward-dropped.test.ts', 6],
  ['test/features/kubernetes/runtimes/kubernetes-nodes.test.ts', 6],
  ['test/runtimes/existing-workloads.test.ts', 6],
  ['test/e2e/missing-modules.test.ts', 7],
  ['test/features/compose/runtimes/whose-data.test.ts', 9],
  ['test/features/image/runtimes/ways-of-installing.test.ts', 7],
  ['test/features/kubernetes/runtimes/kubernetes-upgrade.test.ts', 7],
  ['test/native/sanitizers.test.ts', 7],
  ['test/runtimes/closed-cluster.test.ts', 7],
  ['test/runtimes/host-changes/firewalld.test.ts', 8],
  ['test/runtimes/set-and-key-rotation.test.ts', 2],
  ['test/e2e/key-advice.test.ts', 13],
  ['test/runtimes/host-changes/sequences.test.ts', 9],
  ['test/features/docker/e2e/docker.test.ts', 11],
  ['test/e2e/cloned-hosts.test.ts', 11],
  ['test/runtimes/firewalls.test.ts', 10],
  ['test/features/compose/runtimes/second-day.test.ts', 11],
  ['test/features/fast-path+policy+services/e2e/pods.test.ts', 3],
  ['test/features/image/runtimes/other-tools.test.ts', 11],
  ['test/features/compose/runtimes/names.test.ts', 6],
  ['test/e2e/underlays.test.ts', 12],
  ['test/features/services/e2e/removal.test.ts', 2],
  ['test/features/compose/runtimes/sequences.test.ts', 12],
  ['test/features/cni+policy+services/runtimes/projects.test.ts', 9],
  ['test/runtimes/host-changes/removal.test.ts', 13],
  ['test/runtimes/host-changes/removal-without-docker.test.ts', 13],
  ['test/e2e/drawn-firewalls/sequences.test.ts', 13],
  ['test/features/podman/runtimes/podman.test.ts', 11],
  ['test/features/policy/e2e/judged-once.test.ts', 8],
  ['test/features/cni/e2e/cni.test.ts', 4],
  ['test/features/compose/runtimes/cluster.test.ts', 15],
  ['test/features/names+policy+services/e2e/lists.test.ts', 15],
  ['test/features/compose+labels/runtimes/updates.test.ts', 10],
  ['test/features/compose/runtimes/swarm.test.ts', 14],
  ['test/features/compose/runtimes/commands.test.ts', 14],
  ['test/e2e/drawn-firewalls/known-cases.test.ts', 2],
  ['test/features/image/runtimes/from-compose.test.ts', 10],
  ['test/features/image/runtimes/userns.test.ts', 7],
  ['test/e2e/open-forward.test.ts', 7],
  ['test/features/compose+image/runtimes/cluster.test.ts', 14],
  ['test/features/names+policy+services/e2e/oldest-nft.test.ts', 9],
])

export interface Division {
  readonly fixed: readonly string[]
  /** The files of each slice, by its number. */
  readonly slices: ReadonlyMap<number, readonly string[]>
}

/** Puts each file of the system and runtimes tiers into the fixed set or one slice. */
export function divideTests(files: readonly string[], durations: Durations): Division {
  const isFixed = (file: string): boolean =>
    secondsOf(file, durations) <= shortSecondsMax ||
    mainCaseGlobs.values().some((glob) => matchesGlob(file, glob))
  const tests = files.filter((file) => ['system', 'runtimes'].includes(tierOf(file))).sort()
  const sliced = Map.groupBy(
    tests.filter((file) => !isFixed(file)),
    sliceOfFile,
  )
  return {
    fixed: tests.filter(isFixed),
    slices: new Map(sliceNumbers.map((number) => [number, sliced.get(number) ?? []])),
  }
}

const sliceOfFile = (file: string): number =>
  sliceByLongFile.get(file) ?? sliceOfHash(createHash('sha256').update(file).digest('hex'))

/** The gate chooses by the commit's hash, so that a repeated run, also in a shallow clone, has the same slice. */
export const sliceOfHash = (hash: string): number =>
  1 + (Number.parseInt(hash.slice(0, 7), 16) % sliceNumbers.length)
