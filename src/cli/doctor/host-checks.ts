/** Checks that this host can run an agent. */

import {
  type DoctorCheck,
  type DoctorFacts,
  evaluateFactIfKnown,
  failureFinding,
  inconclusiveFinding,
  type OneOrMoreFindings,
  okFinding,
  warningFinding,
} from './check.ts'
import { kernelModulesCheck } from './kernel-check.ts'

export const hostChecks: readonly DoctorCheck[] = [
  {
    code: 'capability',
    failureDescription: 'Without CAP_NET_ADMIN the agent cannot write routes, and does not start.',
    fix: 'Run it as root, or give its container the capability NET_ADMIN.',
    evaluate: ({ agent, netAdmin }) => {
      if (agent) return okFinding('the agent has CAP_NET_ADMIN')
      return evaluateFactIfKnown(netAdmin, 'whether this process has CAP_NET_ADMIN', (has) => [
        has
          ? okFinding('CAP_NET_ADMIN is there')
          : failureFinding(
              'CAP_NET_ADMIN is missing: an agent started like this would stop at once',
              'run it as root, or give its container the capability NET_ADMIN',
            ),
      ])
    },
  },
  kernelModulesCheck,
  {
    code: 'state-space',
    failureDescription:
      'Less than 32 MiB free is a warning; with less than 1 MiB the agent cannot store claims and leases.',
    fix: 'Free space on that file system, or name another directory with --state-dir.',
    evaluate: checkStateSpace,
  },
  {
    code: 'state-write',
    failureDescription:
      'The agent grants an address once it is on the disk. A write of 100 ms is a warning, one of 2 s a failure.',
    fix: 'Check the disk, or name a faster one with --state-dir.',
    evaluate: ({ setup, state, write }) =>
      checkStateWrite(state.isKnown ? state.value.path : setup.stateDir, write),
  },
]

const mebibyte = 1_048_576

const formatByteSize = (bytes: number): string =>
  bytes >= 1_024 * mebibyte
    ? `${Math.floor(bytes / 1_024 / mebibyte)} GiB`
    : `${Math.floor(bytes / mebibyte)} MiB`

export function checkStateSpace({ state }: Pick<DoctorFacts, 'state'>): OneOrMoreFindings {
  return evaluateFactIfKnown(state, 'room for state', ({ path, freeBytes, freeFiles }) => {
    const fix = `free space there (df -h ${path}; df -i ${path}), or name another directory with --state-dir`
    if (freeFiles === 0) return failureFinding(`no more files can be created in ${path}`, fix)
    const text = `${formatByteSize(freeBytes)} are free in ${path}`
    if (freeBytes < mebibyte) return failureFinding(text, fix)
    return freeBytes < 32 * mebibyte ? warningFinding(text, fix) : okFinding(text)
  })
}

export function checkStateWrite(path: string, write: DoctorFacts['write']): OneOrMoreFindings {
  const advice = `check the disk (dmesg; findmnt -T ${path}), or name another directory with --state-dir`
  if ('ms' in write) {
    const text = `a write to ${path} is durable after ${Math.max(0.1, write.ms).toFixed(1)} ms`
    if (write.ms >= 2_000) return failureFinding(`${text}: no address is granted`, advice)
    return [
      write.ms >= 100
        ? warningFinding(`${text}: new containers wait that long for an address`, advice)
        : okFinding(text),
    ]
  }
  switch (write.error) {
    case 'EACCES':
    case 'EPERM':
      return inconclusiveFinding(
        `whether the agent can write ${path}: this user cannot`,
        'run it as root',
      )
    case 'ETIMEDOUT':
      return failureFinding(`a write to ${path} is not durable after 5 s: the disk hangs`, advice)
    case 'EROFS':
      return failureFinding(
        `${path} is read-only`,
        `mount it writable: mount -o remount,rw ${path}`,
      )
    case 'ENOSPC':
    case 'EDQUOT':
      return failureFinding(`${path} is full`, `free space there: df -h ${path}`)
    default:
      return failureFinding(`${path} cannot be written (${write.error})`, advice)
  }
}
