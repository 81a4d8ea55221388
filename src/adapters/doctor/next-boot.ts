/** Tells from the host's files what its next boot will do. `root` is the directory that has the host's /etc. */

import { existsSync, statfsSync } from 'node:fs'
import { hostPath, hostRoot } from '../../ports/host-path.ts'
import { findFiles, readFileOrEmpty, readWithoutComments } from '../firewall/config-files.ts'

/** False in a container or a network namespace, where files that we cannot see may configure the kernel. */
export function seesKernelConfiguration(): boolean {
  const isInitialNamespace = existsSync('/proc/sys/net/core/netdev_max_backlog')
  return isInitialNamespace && (hostRoot !== '' || existsSync('/etc/modprobe.d'))
}

export interface LoadedModule {
  readonly name: string
  /** True if another module uses this module, and would therefore load it. */
  readonly isDependency: boolean
}

/** Leaves out what is built into the kernel. */
export const listLoadedModules = (): LoadedModule[] =>
  [...readFileOrEmpty('/proc/modules').matchAll(/^(\S+) \S+ \S+ (\S+)/gm)].map(
    ([, name = '', users]) => ({ name, isDependency: users !== '-' }),
  )

const unitGlob = 'etc/systemd/system/{*.{wants,requires}/*.service,*.d/*.conf}'

/** True if a list of modules, a service or the kernel's command line names the module. */
export function isLoadedAtBoot(module: string, root = hostPath('/')): boolean {
  const name = patternOfModule(module)
  const lists = ['{etc,run,lib,usr/lib,usr/local/lib}/modules-load.d/*.conf', 'etc/modules']
  const scripts = [unitGlob, 'etc/rc.local']
  return (
    findFileWith(new RegExp(`^\\s*${name}\\b`, 'm'), lists, root) !== undefined ||
    findFileWith(new RegExp(`modprobe .*\\b${name}\\b`), scripts, root) !== undefined ||
    new RegExp(`modules[_-]load=\\S*\\b${name}\\b`).test(readFileOrEmpty('/proc/cmdline'))
  )
}

/** Maps each of the modules that the kernel could not load again to the file that forbids it. */
export function findForbiddenModules(
  modules: readonly LoadedModule[],
  root = hostPath('/'),
): Map<string, string> {
  const forbidden = new Map<string, string>()
  const pattern = /^\s*(?:blacklist\s+(\S+)|install\s+(\S+)\s+\S*\b(?:false|true)\b)/gm
  for (const file of findFiles(['etc/modprobe.d/*.conf'], root))
    for (const [, blacklisted, replaced] of readWithoutComments(file).matchAll(pattern)) {
      const name = (blacklisted ?? replaced)?.replaceAll('-', '_')
      const module = modules.find((each) => each.name === name)
      // A blacklist does not keep a module from being loaded as a dependency.
      if (module && !(blacklisted && module.isDependency))
        forbidden.set(module.name, pathOnHost(file, root))
    }
  return forbidden
}

/** Returns the boot loader's file that switches IPv6 off, if there is one. */
export const findFileThatDisablesIpv6 = (root = hostPath('/')): string | undefined =>
  findFileWith(/\bipv6\.disable=1/, ['etc/default/grub{,.d/*.cfg}', 'etc/kernel/cmdline'], root)

/** True if starling.service is enabled, or if another service pulls it in. */
export const isServiceStartedAtBoot = (root = '/'): boolean =>
  findFiles(['{etc,usr/lib}/systemd/system/*.{wants,requires}/starling.service'], root).length >
    0 ||
  findFileWith(/^\s*(Wants|Requires|BindsTo)\s*=.*\bstarling\.service/m, [unitGlob], root) !==
    undefined

/** The magic numbers of tmpfs and ramfs, see statfs(2). */
const fileSystemsInMemory = [0x0102_1994, 0x8584_58f6]

export function isInMemory(path: string): boolean {
  try {
    return fileSystemsInMemory.includes(statfsSync(path).type)
  } catch {
    // Another check reports a directory that cannot be read.
    return false
  }
}

const patternOfModule = (module: string): string => module.replaceAll('_', '[_-]')

function findFileWith(pattern: RegExp, globs: readonly string[], root: string): string | undefined {
  const file = findFiles(globs, root).find((each) => pattern.test(readWithoutComments(each)))
  return file && pathOnHost(file, root)
}

const pathOnHost = (file: string, root: string): string =>
  file.slice(root.replace(/\/$/, '').length)
