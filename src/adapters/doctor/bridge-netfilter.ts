/** Reads the state of br_netfilter, the module that sends bridged frames through the firewall. */

import { existsSync } from 'node:fs'
import { findFiles, readFileOrEmpty } from '../firewall/config-files.ts'
import { isLoadedAtBoot, listLoadedModules, seesKernelConfiguration } from './next-boot.ts'

export interface BridgeNetfilter {
  readonly isLoaded: boolean
  /** The paths of the sysctls that filter all bridges, as far as they are off or absent. */
  readonly sysctlsOff: readonly string[]
  /** True if one of those sysctls is on. */
  readonly filtersAllBridges: boolean
}

const sysctls = ['ip', 'ip6', 'arp'].map(
  (family) => `/proc/sys/net/bridge/bridge-nf-call-${family}tables`,
)

export function readBridgeNetfilter(): BridgeNetfilter {
  const sysctlsOff = sysctls.filter((path) => readFileOrEmpty(path) !== '1')
  return {
    isLoaded: sysctls.every((path) => existsSync(path)),
    sysctlsOff,
    filtersAllBridges: sysctlsOff.length < sysctls.length,
  }
}

export const isBridgeNetfilterLostAtBoot = (): boolean =>
  seesKernelConfiguration() &&
  listLoadedModules().some(({ name }) => name === 'br_netfilter') &&
  !isLoadedAtBoot('br_netfilter')

/** True if the module is loaded, and certainly filters no bridge. */
export function isBridgeNetfilterUnused(): boolean {
  const flags = findFiles(['sys/class/net/*/bridge/nf_call_*'], '/')
  // A link with a peer may lead to a container, which has its own sysctls, and bridges that we cannot see.
  const hasPeer = (link: string) =>
    !['0', readFileOrEmpty(`${link}/ifindex`)].includes(readFileOrEmpty(`${link}/iflink`))
  return (
    [...sysctls, ...flags].every((path) => readFileOrEmpty(path) === '0') &&
    !findFiles(['sys/class/net/*'], '/').some(hasPeer)
  )
}
