#!/usr/bin/env -S MALLOC_ARENA_MAX=1 MALLOC_TOP_PAD_=65536 node --max-semi-space-size=1 --v8-pool-size=1
/**
 * The executable. Checks the version of Node before anything else runs. The flags save memory and time: a young
 * generation of 1 MiB is as fast as the default of 16 MiB and saves 13 MB, and one V8 worker thread instead of four
 * leaves the cores of a small host to the agent. Most other V8 flags, such as `--no-maglev`, make Node discard the
 * compiled code of its own modules, which slows each start by a third. The variables make glibc return the memory
 * that a start frees, about 3 MB. Before Linux 5.1 the line must not exceed 127 characters, with the package's path
 * of Node in it.
 */

const neededMajor = 24

// Nothing may be imported before this check, because an older Node would fail with a stack trace.
if (Number(process.versions.node.split('.')[0]) < neededMajor) {
  console.error(
    `starling needs Node ${neededMajor} or later; this is ${process.version} (${process.execPath}): ` +
      `install Node ${neededMajor} from nodejs.org, or put it first in the PATH`,
  )
  // The same as `exitCode.usage`, which cannot be imported here.
  process.exitCode = 2
} else {
  // Node's own code for a start that stalls, which must not look like success. Set late, because commander reads it.
  process.on('exit', () => {
    if (process.exitCode === undefined) process.exitCode = 13
  })
  // No top-level `await`, because Node 12 (Ubuntu 22.04) does not know that syntax.
  void import('./start.ts').then(({ start }) => start(() => import('./features/features.ts')))
}
