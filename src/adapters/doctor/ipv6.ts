/** Detects a kernel without IPv6. */

import { existsSync } from 'node:fs'
import type { Prefix } from '../../core/ip/prefix.ts'
import { readFileOrEmpty } from '../firewall/config-files.ts'

/** Returns undefined unless one of the pools needs IPv6, and the kernel lacks it. */
export function explainMissingIpv6(
  pools: readonly Prefix[],
): { readonly cause: string; readonly fix: string } | undefined {
  const pool = pools.find(({ family }) => family === 6)
  if (!pool || existsSync('/proc/sys/net/ipv6') || !existsSync('/proc/sys/net/ipv4'))
    return undefined
  const isSwitchedOff = readFileOrEmpty('/sys/module/ipv6/parameters/disable') === '1'
  return {
    cause: `the pool ${pool.text} needs IPv6, which ${isSwitchedOff ? 'ipv6.disable=1 has switched off' : 'this kernel lacks'}`,
    fix: `${isSwitchedOff ? 'boot without that option' : 'boot a kernel with IPv6'}, or use only an IPv4 pool`,
  }
}
