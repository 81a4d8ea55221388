/** Checks that this host can run an agent. */

import { type Check, type Facts, fail, judged, ok, unknown, warn } from './check.ts'
import { kernelCheck } from './kernel-check.ts'

export const hostChecks: readonly Check[] = [
  {
    code: 'capability',
    wrong: 'Without CAP_NET_ADMIN the agent cannot write routes, and does not start.',
    fix: 'Run it as root, or give its container the capability NET_ADMIN.',
    judge: ({ agent, netAdmin }) => {
      if (agent) return ok('the agent has CAP_NET_ADMIN')
      return judged(netAdmin, 'whether this process has CAP_NET_ADMIN', (has) => [
        has
          ? ok('CAP_NET_ADMIN is there')
          : fail(
              'CAP_NET_ADMIN is missing: an agent started like this would stop at once',
              'run it as root, or give its container the capability NET_ADMIN',
            ),
      ])
    },
  },
  kernelCheck,
  {
    code: 'state-space',
    wrong:
      'Less than 32 MiB free is a warning; with less than 1 MiB the agent cannot store claims and leases.',
    fix: 'Free space on that file system, or name another directory with --state-dir.',
    judge: ({ state }) =>
      judged(state, 'room for state', ({ path, freeBytes, freeFiles }) => {
        const fix = `free space there (df -h ${path}; df -i ${path}), or name another directory with --state-dir`
        if (freeFiles === 0) return fail(`no more files can be created in ${path}`, fix)
        const text = `${size(freeBytes)} are free in ${path}`
        if (freeBytes < mebibyte) return fail(text, fix)
        return [freeBytes < 32 * mebibyte ? warn(text, fix) : ok(text)]
      }),
  },
  {
    code: 'state-write',
    wrong:
      'The agent grants an address once it is on the disk. A write of 100 ms is a warning, one of 2 s a failure.',
    fix: 'Check the disk, or name a faster one with --state-dir.',
    judge: judgeWrite,
  },
]

const mebibyte = 1_048_576

const size = (bytes: number): string =>
  bytes >= 1_024 * mebibyte
    ? `${Math.floor(bytes / 1_024 / mebibyte)} GiB`
    : `${Math.floor(bytes / mebibyte)} MiB`

function judgeWrite({ setup, state, write }: Facts) {
  const path = state.isKnown ? state.value.path : setup.stateDir
  const advice = `check the disk (dmesg; findmnt -T ${path}), or name another directory with --state-dir`
  if ('ms' in write) {
    const text = `a write to ${path} is durable after ${Math.max(0.1, write.ms).toFixed(1)} ms`
    if (write.ms >= 2_000) return fail(`${text}: no address is granted`, advice)
    return [
      write.ms >= 100
        ? warn(`${text}: new containers wait that long for an address`, advice)
        : ok(text),
    ]
  }
  switch (write.error) {
    case 'EACCES':
    case 'EPERM':
      return unknown(`whether the agent can write ${path}: this user cannot`, 'run it as root')
    case 'ETIMEDOUT':
      return fail(`a write to ${path} is not durable after 5 s: the disk hangs`, advice)
    case 'EROFS':
      return fail(`${path} is read-only`, `mount it writable: mount -o remount,rw ${path}`)
    case 'ENOSPC':
    case 'EDQUOT':
      return fail(`${path} is full`, `free space there: df -h ${path}`)
    default:
      return fail(`${path} cannot be written (${write.error})`, advice)
  }
}
