/** Checks that this process's memory limit is high enough to run an agent. */

const mebibyte = 1024 * 1024

/**
 * The minimum memory limit. An idle agent uses 40 MiB, plus up to 55 MiB for its code. A CLI command that shares the
 * agent's limit needs another 30 MiB.
 */
const memoryLimitBytesMin = 128 * mebibyte

/** Returns an error message with a fix if the memory limit is too low, or else undefined. */
export function checkMemoryLimit(limitBytes = process.constrainedMemory()): string | undefined {
  // Without a memory limit, Node reports either 0 or a very large number. Both pass this check.
  if (limitBytes === 0 || limitBytes >= memoryLimitBytesMin) return undefined
  const [limit, needed] = [limitBytes, memoryLimitBytesMin].map((bytes) =>
    Math.floor(bytes / mebibyte),
  )
  return `the memory limit of ${limit} MiB is too low, the kernel would kill the agent: give it at least ${needed} MiB`
}
