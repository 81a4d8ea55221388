#!/usr/bin/env -S MALLOC_ARENA_MAX=1 MALLOC_TOP_PAD_=65536 node --max-semi-space-size=1 --v8-pool-size=1
/**
 * The executable. Checks the Node version before anything else runs.
 *
 * The shebang line saves memory and time:
 * - A young generation of 1 MiB is as fast as the default of 16 MiB, and saves 13 MB.
 * - One V8 worker thread, not four, leaves a small host's cores to the agent.
 * - The MALLOC variables make glibc return the memory freed after start-up, about 3 MB.
 *
 * Most other V8 flags, such as `--no-maglev`, invalidate the code cache of Node's built-in modules, which slows
 * start-up by a third. Before Linux 5.1, the line is limited to 127 characters, including the package's path to Node.
 */

const requiredNodeMajor = 24

// Nothing may be imported before this check, because an older Node would fail with a stack trace.
if (Number(process.versions.node.split('.')[0]) < requiredNodeMajor) {
  console.error(
    `starling needs Node ${requiredNodeMajor} or later; this is ${process.version} (${process.execPath}): ` +
      `install Node ${requiredNodeMajor} from nodejs.org, or put it first in the PATH`,
  )
  // The same as `exitCode.usage`, which cannot be imported here.
  process.exitCode = 2
} else {
  // Exit with 13 (Node's code for an unsettled top-level await) if nothing has set an exit code. Node would report
  // success even if the event loop ran empty halfway through start-up. The code cannot be set in advance, because
  // commander reads `process.exitCode`.
  process.on('exit', () => {
    if (process.exitCode === undefined) process.exitCode = 13
  })
  // No top-level `await`, because Node 12 (Ubuntu 22.04) does not know that syntax.
  void import('./start.ts').then(({ start }) => start(() => import('./features/features.ts')))
}
