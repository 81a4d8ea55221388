/** Assigns each test file to a tier, which is a group of tests that `npm test` or `npm run test:NAME` runs. */

import { globSync, statSync } from 'node:fs'
import { join, matchesGlob, relative } from 'node:path'
import { concurrencyMax } from './parallel-jobs.ts'
import { projectRoot } from './project-root.ts'

export const tierNames = ['quick', 'long', 'system', 'runtimes', 'release'] as const

export type TestTier = (typeof tierNames)[number]

/** The long tier: simulations in virtual time that take seconds of CPU each. They need neither root nor a build. */
export const longTierTestGlobs: readonly string[] = [
  'test/simulations/{faulty-agents,health-survey,key-rotation,nat-detection,nat-sites,path-activity,random-storms,record-versions,relays,report,scenarios,staged-encryption,stale-failure-reports}.test.ts',
  'test/core/agent/{anti-entropy,claiming,contested-claims,duplicate-identity,event-order,firewall,paths,scale,*.prop}.test.ts',
  'test/core/gossip/anti-entropy-messages.test.ts',
  'test/core/lists/publish-rate-limiter.test.ts',
  'test/features/names+services/{rolling-update,storms}.test.ts',
  'test/features/names+policy+services/{full-host,lock-out,storms,table-parts}.test.ts',
  'test/features/policy/core/{identities/pods/pod-policy-source.prop,restores,storms}.test.ts',
  'test/features/services/core/{lan/lan-address-election,lan/probe-budget,services}.test.ts',
  'test/fuzz/*.test.ts',
]

/**
 * The files of the system tests, grouped by what they need in order to run.
 *
 * A test file counts as a quick test by default. The exceptions are the files listed here or in `longTierTestGlobs`,
 * and those in a `runtimes` or `release` folder.
 */
export const systemTestGlobsByGroup: ReadonlyMap<string, readonly string[]> = new Map([
  [
    'real hosts (root, Docker, containerd, Chromium)',
    [
      'test/**/e2e/**',
      'test/image/**',
      'test/bench.test.ts',
      'test/features/deletion.test.ts',
      'test/deploy/{debian,tarball}.test.ts',
      'test/simulations/chaos/{earlier-version,programs}.test.ts',
    ],
  ],
  [
    'the real kernel (root)',
    [
      'test/api/server.test.ts',
      'test/adapters/firewall/{firewall,managed-nft-tables,missing-modules,nft-listing}.test.ts',
      'test/adapters/host/{container-inspector,missing-privileges}.test.ts',
      'test/adapters/libp2p/hung-peer-monitor.test.ts',
      'test/adapters/netlink/{bridge-port-reader,conformance,conntrack,host,kernel-monitor,neighbours,routes,traffic-activity-reader}.test.ts',
      'test/adapters/store/disk-faults.test.ts',
      'test/cli/doctor/bundle.test.ts',
      'test/setup/**',
    ],
  ],
  [
    'the CNI plugin and the packages (gcc, git, lintian)',
    [
      'test/features/cni/{cli/install,installation,listener,native/*,network-file,standard-plugins}.test.ts',
      'test/features/image/native/*.test.ts',
      'test/native/*.test.ts',
      'test/features/podman/{netavark,network}.test.ts',
      'test/cli/docs.test.ts',
      'test/changes/*.test.ts',
      'test/packaging/{deb,git}.test.ts',
    ],
  ],
  [
    'other programs (protoc, openssl, promtool, zsh, fish)',
    [
      'test/api/descriptor.test.ts',
      'test/features/stellar/tcp.test.ts',
      'test/features/metrics/server.test.ts',
      'test/cli/completion.test.ts',
      'test/deploy/alerts.test.ts',
    ],
  ],
])

/** Files that assert a rate or a delay, start many agents at once, or need a core for long. At most one other file runs alongside them. */
export const cpuIntensiveTestGlobs: readonly string[] = [
  'test/**/e2e/{attacks-by-bytes,attacks-by-record,cluster,kernel-notification-flood,names,nat}.test.ts',
  'test/features/{cni+fast-path+names+policy+services,fast-path+policy+services}/*/*.test.ts',
  // Its first ADD, which also writes the host's first rules, must end within the plugin's two seconds.
  'test/features/policy/e2e/judged-once.test.ts',
  // Each keeps starting agents in two labs at once.
  'test/e2e/{encryption,underlays}.test.ts',
  'test/bench.test.ts',
  'test/simulations/chaos/programs.test.ts',
]

/** Chaos judges recovery by the clock, and checks that the whole machine is left as it was. */
export const solitaryTestGlobs: readonly string[] = [
  'test/simulations/chaos/{e2e,release}/*.test.ts',
]

/** Returns how many files may run at once while this one runs, itself included. */
export function concurrencyLimitOf(file: string): number {
  const isIn = (globs: readonly string[]): boolean => globs.some((glob) => matchesGlob(file, glob))
  if (isIn(solitaryTestGlobs)) return 1
  return isIn(cpuIntensiveTestGlobs) ? 2 : concurrencyMax
}

/** True for the real-host tests, which are those of the system, runtimes and release tiers. */
export const needsRoot = (file: string): boolean => !['quick', 'long'].includes(tierOf(file))

/** Remembered, because matching globs is slow. */
const tierByFile = new Map<string, TestTier>()

export function tierOf(file: string): TestTier {
  const tier = tierByFile.get(file) ?? findTier(file)
  tierByFile.set(file, tier)
  return tier
}

function findTier(file: string): TestTier {
  if (file.includes('/runtimes/')) return 'runtimes'
  if (file.includes('/release/')) return 'release'
  if (longTierTestGlobs.some((glob) => matchesGlob(file, glob))) return 'long'
  return systemTestGroupOf(file) === undefined ? 'quick' : 'system'
}

/**
 * Returns the group of `systemTestGlobsByGroup` that lists this file, or undefined if the file belongs to another
 * tier.
 */
export const systemTestGroupOf = (file: string): string | undefined =>
  [...systemTestGlobsByGroup].find(([, globs]) =>
    globs.some((glob) => matchesGlob(file, glob)),
  )?.[0]

/** Returns the tests of a file, folder or glob, relative to the project. */
export function listTestFiles(path: string): string[] {
  const isFolder = statSync(path, { throwIfNoEntry: false })?.isDirectory() === true
  const files = globSync(isFolder ? join(path, '**/*.test.ts') : path)
  return files.map((file) => relative(projectRoot, file)).sort()
}

/**
 * Returns the tests under `path` that belong to `tier`. If none does, returns every test under `path`, since the user
 * must mean another tier.
 */
export function selectTests(path: string, tier: TestTier): string[] {
  const all = listTestFiles(path)
  const inTier = all.filter((file) => tierOf(file) === tier)
  return inTier.length > 0 ? inTier : all
}

export const countOf = ({ length }: readonly unknown[]): string =>
  length === 1 ? '1 file' : `${length} files`
