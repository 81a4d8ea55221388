/** Detects whether a security module confines this process as a container, which limits even root. */

import { readFileSync } from 'node:fs'

export const isConfinedBySelinux = (): boolean => /:(container|svirt_lxc_net)_t:/.test(readLabel())

export const isConfinedByAppArmor = (): boolean => readLabel().includes(' (enforce)')

/** The option of `docker run` that lifts SELinux's confinement. */
export const withoutSelinuxOption = '--security-opt label=disable'

/** Returns undefined unless SELinux is the likely cause of EACCES on a socket of the host. */
export const adviceIfSelinuxDenies = (): string | undefined =>
  isConfinedBySelinux()
    ? `SELinux confines this container, so start it with ${withoutSelinuxOption}`
    : undefined

function readLabel(): string {
  try {
    return readFileSync('/proc/self/attr/current', 'utf8')
  } catch {
    // The kernel has no security module that labels processes.
    return ''
  }
}
