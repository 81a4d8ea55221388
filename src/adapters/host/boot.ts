/** Reads the kernel's boot id. */

import { readFile } from 'node:fs/promises'

/** Empty if the kernel does not report it. */
export const readBootId = async (): Promise<string> =>
  (await readFile('/proc/sys/kernel/random/boot_id', 'utf8').catch(() => '')).trim()
