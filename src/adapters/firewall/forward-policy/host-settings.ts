/** Reads the host's configuration files to determine how forwarding would be set up without starling. */

import { existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { Family } from '../../../core/ip/address.ts'
import { hostPath } from '../../../ports/host-path.ts'
import {
  findFiles,
  readFileIfKnown,
  readFileOrEmpty,
  readWithoutComments,
} from '../config-files.ts'

/** The common places besides sysctl.d where an operator enables forwarding at boot. */
const bootConfigGlobs = [
  '{etc,run}/systemd/network/{*.network,*.d/*.conf}',
  'etc/systemd/networkd.conf{,.d/*.conf}',
  'etc/systemd/system/{*.wants/*.service,*.d/*.conf}',
  'etc/network/interfaces{,.d/*}',
  'etc/rc.local',
]

const dockerConfigGlobs = [
  'etc/docker/daemon.json',
  'var/snap/docker/current/config/daemon.json',
  'etc/{default,sysconfig}/docker',
  '{etc,usr/lib}/systemd/system/docker.service{,.d/*.conf}',
]

/** True if the host's own configuration enables forwarding or sets the FORWARD policy to ACCEPT. */
export function isConfiguredAsRouter(family: Family, root = hostPath('/')): boolean {
  const patterns = [
    enableForwardingPattern(family),
    new RegExp(`^\\s*IP(Forward|v${family}Forwarding)\\s*=\\s*(1|yes|true|on|ipv${family})`, 'm'),
    new RegExp(`^\\s*IPMasquerade\\s*=\\s*(both|${family === 4 ? 'ipv4|yes|true' : 'ipv6'})`, 'm'),
    new RegExp(`ip${family === 4 ? '' : 6}tables.* (-P|--policy) FORWARD ACCEPT`),
  ]
  const texts = findBootConfigFiles(root).map(readWithoutComments)
  return (
    isForwardingSetBySysctls(family, root) ||
    texts.some((text) => patterns.some((pattern) => pattern.test(text)))
  )
}

/** Returns a file that could make the host a router, and cannot be read. */
export const findUnreadableRouterConfig = (root = hostPath('/')): string | undefined =>
  [...findBootConfigFiles(root), ...findSysctlFiles(root)].find(
    (path) => readFileIfKnown(path) === undefined,
  )

const findBootConfigFiles = (root: string): string[] =>
  findFiles([...bootConfigGlobs, ...filesOfEnabledServices(root)], root)

/** False if dockerd is configured to leave forwarding or the policy alone. */
export function wouldDockerSetDropPolicy(root = hostPath('/')): boolean {
  const optOutPattern =
    /(iptables|ip-forward)"?\s*[:=]\s*false|ip-forward-no-drop(?!"?\s*[:=]\s*false)|firewall-backend\W+nftables/
  return !findFiles(dockerConfigGlobs, root).some((path) =>
    optOutPattern.test(readWithoutComments(path)),
  )
}

/** A cheap test for Docker, which saves listing the firewall rules on hosts without Docker. */
export const isDockerPossiblyRunning = (): boolean =>
  ['/proc/sys/net/ipv4/conf/docker0', '/run/docker.sock'].some((path) => existsSync(path))

/** An agent that is not starling.service may not share Docker's network namespace. */
export const isDockerEnabledAtBoot = (): boolean =>
  isRunningAsService() && existsSync('/etc/systemd/system/multi-user.target.wants/docker.service')

export const isRunningAsService = (): boolean =>
  /\/starling\.service$/m.test(readFileOrEmpty('/proc/self/cgroup'))

/** True if br_netfilter is loaded, in which case bridged frames can traverse FORWARD too. */
export const isBridgeNetfilterLoaded = (): boolean => existsSync('/proc/sys/net/bridge')

/** The interfaces that have a global IPv6 address. */
export const linksWithGlobalIpv6Address = (): string[] =>
  readFileOrEmpty('/proc/net/if_inet6')
    .split('\n')
    .map((line) => line.split(/ +/))
    .flatMap(([, , , scope, , link = '']) => (scope === '00' ? link : []))

/** Returns the sysctl files in the order in which they apply. A file in /etc overrides files with the same name elsewhere. */
function findSysctlFiles(root: string): string[] {
  const paths = ['usr/lib', 'usr/local/lib', 'run', 'etc'].flatMap((folder) =>
    findFiles([`${folder}/sysctl.d/*.conf`], root),
  )
  const byName = new Map(paths.map((path) => [basename(path), path]))
  if (!byName.has('99-sysctl.conf')) byName.set('99-sysctl.conf', join(root, 'etc/sysctl.conf'))
  return [...byName].sort().map(([, path]) => path)
}

/** The last assignment wins. */
function isForwardingSetBySysctls(family: Family, root: string): boolean {
  const text = findSysctlFiles(root).map(readWithoutComments).join('\n')
  return (
    text
      .match(new RegExp(`${forwardingSysctlPattern(family)}\\s*=\\s*\\d`, 'g'))
      ?.at(-1)
      ?.endsWith('1') === true
  )
}

function filesOfEnabledServices(root: string): string[] {
  const hasUfw = /^ENABLED=yes/m.test(readFileOrEmpty(join(root, 'etc/ufw/ufw.conf')))
  const tunnels = findFiles(['etc/systemd/system/*.wants/wg-quick@*.service'], root)
  return [
    ...(hasUfw ? ['etc/ufw/sysctl.conf'] : []),
    ...tunnels.map((unit) => unit.replace(/.*@(.*)\.service$/, 'etc/wireguard/$1.conf')),
  ]
}

const forwardingSysctlPattern = (family: Family): string =>
  `ipv${family}[./](ip_forward|conf[./]all[./]forwarding)`

const enableForwardingPattern = (family: Family): RegExp =>
  new RegExp(
    `${forwardingSysctlPattern(family)}\\s*=\\s*1|echo\\s+"?1"?\\s*>\\s*/proc/sys/net/${forwardingSysctlPattern(family)}`,
  )
