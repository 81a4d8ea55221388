/** Applies the limits of a sysctl file, which a container cannot install on the host. */

import type { SysctlAccess } from '../../adapters/netlink/forwarding.ts'

/** Never lowers a limit, because the operator has chosen a higher value for a reason. */
export async function raiseKernelLimits(sysctlFile: string, sysctls: SysctlAccess): Promise<void> {
  for (const [, name = '', wanted = ''] of sysctlFile.matchAll(/^([\w.]+) = (\d+)$/gm)) {
    const path = name.replaceAll('.', '/')
    try {
      if (Number(await sysctls.read(path)) < Number(wanted)) await sysctls.write(path, wanted)
    } catch {
      // The host may itself be a container, where these limits are hidden or read-only. `doctor` warns when the
      // neighbour table fills up.
    }
  }
}
