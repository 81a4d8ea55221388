/** Checks whether the agent's container or service has the privileges to see the host's namespaces and processes. */

import { readFileSync } from 'node:fs'
import { readdir, readlink, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { Lease } from '../../core/addresses/lease.ts'
import { isConfinedByAppArmor } from './confinement.ts'
import { canInspectProcesses, isProcessNamespacePath } from './container-inspector.ts'

export interface MissingPrivilege {
  readonly code: 'see-namespaces' | 'see-processes'
  readonly message: string
  readonly mend: string
}

/** The directory in which `ip netns add` and CNI runtimes mount named network namespaces. */
const netnsDirectory = '/run/netns'
/** The initial pid namespace always has this inode number (linux/proc_ns.h). */
const initialPidNamespace = 'pid:[4026531836]'

/**
 * True once a check has shown that the agent can inspect all processes. Success is cached because the check is slow.
 * Failure is not, because it may come from a process that was just exiting.
 */
let canInspectAllProcesses = false

/**
 * Returns the privileges that the agent is missing for detecting container exits. Only leases with a network namespace
 * path need privileges. Leases from the Docker driver, for example, have no such path.
 */
export async function findMissingPrivileges(
  leases: Iterable<Pick<Lease, 'witness'>>,
): Promise<MissingPrivilege[]> {
  const paths = [...leases].map(({ witness }) => witness.path).filter((path) => path !== '')
  if (paths.length === 0) return []
  const isInHostPidNamespace = (await readLinkOrEmpty('/proc/self/ns/pid')) === initialPidNamespace
  // systemd sets INVOCATION_ID for its services. A service needs different advice than a container and, unlike a
  // container, can always see the host's processes.
  const isService = process.env.INVOCATION_ID !== undefined
  const found: MissingPrivilege[] = []
  if (
    !paths.every(isProcessNamespacePath) &&
    !(isInHostPidNamespace && (await isInInitMountNamespace())) &&
    !(await canSeeNamedNamespaces())
  ) {
    found.push({
      code: 'see-namespaces',
      message: 'the agent does not notice when containers of CNI runtimes are gone',
      mend: isService
        ? "let the service see the host's mounts: mount --make-rshared / && systemctl restart starling"
        : `mount ${netnsDirectory}:${netnsDirectory}:ro,rslave into the agent's container (Compose: STARLING_NETNS_MODE=ro,rslave)`,
    })
  }
  if (!paths.some(isProcessNamespacePath)) return found
  canInspectAllProcesses ||= await canInspectProcesses()
  if (canInspectAllProcesses && (isInHostPidNamespace || isService)) return found
  found.push({
    code: 'see-processes',
    message:
      'the agent does not notice when containers of ctr are gone: their namespaces have no names',
    mend: isService
      ? 'add CapabilityBoundingSet=CAP_SYS_PTRACE and ProtectProc=default under [Service] with systemctl edit starling, and restart it'
      : adviceForContainer({ isInHostPidNamespace }),
  })
  return found
}

function adviceForContainer({
  isInHostPidNamespace,
}: {
  readonly isInHostPidNamespace: boolean
}): string {
  if (isConfinedByAppArmor())
    return "AppArmor hides the host's namespaces, so start the agent's container with --pid host --cap-add SYS_PTRACE --security-opt apparmor=unconfined"
  return isInHostPidNamespace
    ? 'give the agent CAP_SYS_PTRACE (in a container: --cap-add SYS_PTRACE)'
    : "start the agent's container with --pid host and --cap-add SYS_PTRACE"
}

const isInInitMountNamespace = async (): Promise<boolean> =>
  (await readLinkOrEmpty('/proc/self/ns/mnt')) === (await readLinkOrEmpty('/proc/1/ns/mnt'))

/**
 * Whether the agent can see the host's named network namespaces. Each namespace's file should be a mount point. If it
 * is a plain file, the host's mounts do not propagate to the agent.
 */
async function canSeeNamedNamespaces(): Promise<boolean> {
  try {
    const { dev } = await stat(netnsDirectory)
    const names = await readdir(netnsDirectory)
    const all = await Promise.all(names.map((name) => stat(join(netnsDirectory, name))))
    return all.every((each) => each.dev !== dev)
  } catch {
    // Treat the named network namespaces as not visible. Either their directory is not mounted, or one of them was
    // removed while we were reading it.
    return false
  }
}

/** Reads a symbolic link in /proc. Returns an empty string if access is denied. */
const readLinkOrEmpty = (path: string): Promise<string> => readlink(path).catch(() => '')

/** The bit of CAP_NET_ADMIN, see capability(7). */
const netAdminBit = 12n

export function hasNetAdmin(): boolean {
  const status = readFileSync('/proc/self/status', 'latin1')
  const effective = /^CapEff:\s*([0-9a-f]+)$/m.exec(status)?.[1]
  return effective !== undefined && ((BigInt(`0x${effective}`) >> netAdminBit) & 1n) === 1n
}
