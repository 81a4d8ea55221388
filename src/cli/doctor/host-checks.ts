/** Checks that this host can run an agent. */

import type { Module, Presence } from '../../adapters/doctor/modules.ts'
import {
  installModules,
  type Lack,
  lackFix,
  lackIn,
  lackText,
  losses,
} from '../../core/text/kernel-modules.ts'
import { listed } from '../../core/text/listed.ts'
import {
  type Check,
  type Facts,
  type Findings,
  fail,
  judged,
  type Need,
  ok,
  type Setup,
  unknown,
  warn,
} from './check.ts'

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
  {
    code: 'kernel',
    wrong:
      'The kernel lacks a [module](../guides/troubleshooting.md#kernel-modules) that the settings need.',
    fix: 'Install the package that the line names, or reboot after a kernel upgrade.',
    judge: judgeKernel,
  },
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

/** A table with NAT needs these, and `nft_masq` or `nft_nat`. */
export const natModules = ['nf_tables', 'nf_conntrack', 'nft_chain_nat'] as const

function needsOf({ bridge, masquerades, opens, wraps, wireguardPort, written }: Setup): Need[] {
  const guarding = [...natModules, 'nft_masq', 'nft_nat', 'nft_ct', 'nft_fib_inet'] as const
  const needs: (Need | false)[] = [
    bridge !== '' && { modules: ['bridge', 'veth'], loss: losses.bridge },
    masquerades && { modules: [...natModules, 'nft_masq'], loss: losses.masquerade },
    // Legacy iptables does without nft_compat, and a host with an open firewall without both.
    opens && { modules: ['nft_compat', 'xt_comment'], loss: losses.opening, mayDoWithout: true },
    wraps && {
      modules: ['vxlan', ...guarding],
      loss: losses.tunnel,
      mayDoWithout: written.get('tunnel') !== 'always',
    },
    wireguardPort > 0 && { modules: guarding, loss: losses.encryption },
    wireguardPort > 0 && {
      modules: ['wireguard'],
      loss: 'encryption needs the slower wireguard-go',
      mayDoWithout: true,
    },
    written.get('kubernetes') === 'true' && {
      modules: ['br_netfilter'],
      loss: 'Pods cannot reach Services on their own node',
    },
  ]
  return needs.filter((need) => need !== false)
}

function judgeKernel({ setup, kernel, featureNeeds, agent }: Facts): Findings {
  const needs = [...needsOf(setup), ...featureNeeds]
  if (needs.length === 0) return []
  const { release } = kernel
  // The agent has asked the kernel, which may refuse a module whose file is there. "A or B" proves nothing about either.
  const refused = (agent?.status.problems ?? [])
    .filter(({ message }) => !/ module \w+ or /.test(message))
    .flatMap(({ message }) => lackIn(message)?.modules ?? [])
  const isMissing = (module: Module) =>
    refused.includes(module) || !['there', 'unknown'].includes(kernel.modules[module])
  const findings = needs.flatMap(({ modules: needed, loss, mayDoWithout }) => {
    const lack = { release, modules: needed.filter(isMissing) }
    if (lack.modules.length === 0) return []
    const fix = fixOf(
      lack,
      lack.modules.map((module) => kernel.modules[module]),
    )
    return (mayDoWithout ? warn : fail)(`${lackText(lack)}, so ${loss}`, fix)
  })
  const all = [...new Set(needs.flatMap(({ modules }) => modules))]
  const unsure = all.filter((module) => kernel.modules[module] === 'unknown' && !isMissing(module))
  if (unsure.length > 0)
    findings.push(
      unknown(
        `whether the kernel has ${listed(unsure)}: its modules are not visible here`,
        'run starling doctor on the host itself, and reboot first if its kernel was upgraded',
      ),
    )
  return findings.length > 0 ? findings : ok(`the kernel has ${listed(all)}`)
}

function fixOf(lack: Lack, presences: readonly Presence[]): string {
  if (presences.includes('replaced')) return "reboot: an upgrade has removed this kernel's modules"
  if (presences.includes('not-built')) return 'boot another kernel: this one was built without it'
  return presences.includes('not-installed') ? installModules(lack.release) : lackFix(lack)
}
