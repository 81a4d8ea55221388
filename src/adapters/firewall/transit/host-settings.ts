/** Reads from the host's own files what would become of forwarding without starling. */

import { existsSync, globSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { Family } from '../../../core/ip/address.ts'
import { readSetting } from './mark.ts'

const ownSysctls = '50-starling.conf'

/** The usual places besides sysctl.d in which an operator makes a host forward from its boot on. */
const bootFiles = [
  '{etc,run}/systemd/network/{*.network,*.d/*.conf}',
  'etc/systemd/networkd.conf{,.d/*.conf}',
  'etc/systemd/system/{*.wants/*.service,*.d/*.conf}',
  'etc/network/interfaces{,.d/*}',
  'etc/rc.local',
]

const dockerFiles = [
  'etc/docker/daemon.json',
  'var/snap/docker/current/config/daemon.json',
  'etc/{default,sysconfig}/docker',
  '{etc,usr/lib}/systemd/system/docker.service{,.d/*.conf}',
]

/** True if the operator switches forwarding on, or opens FORWARD. */
export function isRouter(family: Family, root = '/'): boolean {
  const patterns = [
    switchingOn(family),
    new RegExp(`^\\s*IP(Forward|v${family}Forwarding)\\s*=\\s*(1|yes|true|on|ipv${family})`, 'm'),
    new RegExp(`^\\s*IPMasquerade\\s*=\\s*(both|${family === 4 ? 'ipv4|yes|true' : 'ipv6'})`, 'm'),
    new RegExp(`ip${family === 4 ? '' : 6}tables.* (-P|--policy) FORWARD ACCEPT`),
  ]
  const texts = filesOf([...bootFiles, ...filesOfEnabledServices(root)], root).map(withoutComments)
  return (
    doSysctlsForward(family, root) ||
    texts.some((text) => patterns.some((pattern) => pattern.test(text)))
  )
}

/** True if starling's own sysctl file switches forwarding on, as an edited file of 0.2.0 may. */
export const doOwnSysctlsForward = (family: Family, root = '/'): boolean =>
  switchingOn(family).test(withoutComments(join(root, 'etc/sysctl.d', ownSysctls)))

/** False if the operator has told dockerd to leave forwarding or the policy alone. */
export function wouldDockerDrop(root = '/'): boolean {
  const refusal =
    /(iptables|ip-forward)"?\s*[:=]\s*false|ip-forward-no-drop(?!"?\s*[:=]\s*false)|firewall-backend\W+nftables/
  return !filesOf(dockerFiles, root).some((path) => refusal.test(withoutComments(path)))
}

/** A cheap test that spares other hosts the listing of their rules. */
export const mayDockerRun = (): boolean =>
  ['/proc/sys/net/ipv4/conf/docker0', '/run/docker.sock'].some((path) => existsSync(path))

/** False for an agent that was started by hand, which may be in another network namespace. */
export const doesDockerStartAtBoot = (): boolean =>
  /\/starling\.service$/m.test(readSetting('/proc/self/cgroup')) &&
  existsSync('/etc/systemd/system/multi-user.target.wants/docker.service')

/** True if br_netfilter is loaded, with which bridged frames can pass FORWARD too. */
export const mayFilterBridges = (): boolean => existsSync('/proc/sys/net/bridge')

/** The interfaces that have a global IPv6 address. */
export const linksWithIpv6 = (): string[] =>
  readSetting('/proc/net/if_inet6')
    .split('\n')
    .map((line) => line.split(/ +/))
    .flatMap(([, , , scope, , link = '']) => (scope === '00' ? link : []))

/** The files apply in the order of their names, and the last line wins. One in /etc replaces others of its name. */
function doSysctlsForward(family: Family, root: string): boolean {
  const paths = ['usr/lib', 'usr/local/lib', 'run', 'etc'].flatMap((folder) =>
    filesOf([`${folder}/sysctl.d/*.conf`], root),
  )
  const byName = new Map(paths.map((path) => [basename(path), path]))
  byName.delete(ownSysctls)
  if (!byName.has('99-sysctl.conf')) byName.set('99-sysctl.conf', join(root, 'etc/sysctl.conf'))
  const text = [...byName]
    .sort()
    .map(([, path]) => withoutComments(path))
    .join('\n')
  return (
    text
      .match(new RegExp(`${sysctlOf(family)}\\s*=\\s*\\d`, 'g'))
      ?.at(-1)
      ?.endsWith('1') === true
  )
}

function filesOfEnabledServices(root: string): string[] {
  const hasUfw = /^ENABLED=yes/m.test(readSetting(join(root, 'etc/ufw/ufw.conf')))
  const tunnels = filesOf(['etc/systemd/system/*.wants/wg-quick@*.service'], root)
  return [
    ...(hasUfw ? ['etc/ufw/sysctl.conf'] : []),
    ...tunnels.map((unit) => unit.replace(/.*@(.*)\.service$/, 'etc/wireguard/$1.conf')),
  ]
}

const sysctlOf = (family: Family): string =>
  `ipv${family}[./](ip_forward|conf[./]all[./]forwarding)`

const switchingOn = (family: Family): RegExp =>
  new RegExp(
    `${sysctlOf(family)}\\s*=\\s*1|echo\\s+"?1"?\\s*>\\s*/proc/sys/net/${sysctlOf(family)}`,
  )

const filesOf = (globs: readonly string[], root: string): string[] =>
  globSync([...globs], { cwd: root }).map((path) => join(root, path))

const withoutComments = (path: string): string => readSetting(path).replace(/^\s*[#;].*/gm, '')
