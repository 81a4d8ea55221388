/** Says why this machine cannot run a test file. */

import { matchesGlob } from 'node:path'
import { blocksNestedContainers } from '../setup/cgroup-nesting.ts'
import { allPackages, isThere, lacking, textOf } from '../setup/machine.ts'
import { needsRoot, tierOf } from './tiers.ts'

/** The tests of the files that `npm run release` makes. */
export const needsRelease = (file: string): boolean => matchesGlob(file, 'test/release/*')

/** The rest of the release tier is there for its length, and needs no packages of its own. */
const needsReleasePackages = (file: string): boolean =>
  needsRelease(file) || matchesGlob(file, 'test/native/release/*')

let machine: { readonly usual: readonly string[]; readonly hasAll: boolean } | undefined

/** Returns the first obstacle with its fix, or undefined if the file can run. */
export function findObstacle(file: string): string | undefined {
  if (!needsRoot(file)) return undefined
  machine ??= { usual: missingRequirements(), hasAll: lacking(allPackages).length === 0 }
  if (machine.usual.length > 0) return machine.usual[0]
  if (needsReleasePackages(file) && !machine.hasAll)
    return 'the packages for a release are missing: npm run setup -- --release'
  if (tierOf(file) !== 'system' && !isThere('micromamba'))
    return 'micromamba is missing, which installs the runtimes: see mamba.readthedocs.io'
  return undefined
}

/** Returns a line for each thing that all tests with root need, and that this machine lacks. */
export function missingRequirements(): string[] {
  return [
    ...(process.getuid?.() === 0
      ? []
      : ['not root, and the tests make network namespaces: sudo npm run test:system']),
    ...lacking().map((lack) => `missing ${textOf(lack)}: npm run setup`),
    ...(blocksNestedContainers()
      ? ["this container's processes are in its top cgroup, so it cannot run others: npm run setup"]
      : []),
  ]
}
