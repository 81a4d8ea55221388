/** Reads from the host's own files what would become of forwarding without starling. */

import { existsSync, globSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { Family } from '../../../core/ip/address.ts'
import { readSetting } from './mark.ts'

const ownSysctls = '50-starling.conf'

/** The usual places in which an operator makes a host forward from its boot on. */
const bootFiles = [
  'etc/sysctl.conf',
  '{etc,run,usr/lib,usr/local/lib}/sysctl.d/*.conf',
  'etc/ufw/sysctl.conf',
  '{etc,run}/systemd/network/{*.network,*.d/*.conf}',
  'etc/systemd/networkd.conf{,.d/*.conf}',
  'etc/systemd/system/{*.wants/*.service,*.d/*.conf}',
  'etc/network/interfaces{,.d/*}',
  'etc/wireguard/*.conf',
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
    new RegExp(`^\\s*IP(Forward|v${family}Forwarding|Masquerade)\\s*=\\s*(${yesFor(family)})`, 'm'),
    new RegExp(`ip${family === 4 ? '' : 6}tables.* (-P|--policy) FORWARD ACCEPT`),
  ]
  return filesOf(bootFiles, root)
    .filter((path) => basename(path) !== ownSysctls)
    .map(withoutComments)
    .some((text) => patterns.some((pattern) => pattern.test(text)))
}

/** 0.2.0 had such a line, and an upgrade keeps a file that the operator has edited. */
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

/** Only the service can tell, because an agent that was started by hand may be in another network namespace. */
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

function switchingOn(family: Family): RegExp {
  const name = `ipv${family}[./](ip_forward|conf[./]all[./]forwarding)`
  return new RegExp(`${name}\\s*=\\s*1|echo\\s+"?1"?\\s*>\\s*/proc/sys/net/${name}`)
}

const yesFor = (family: Family): string => `1|yes|true|on|both|ipv${family}`

const filesOf = (globs: readonly string[], root: string): string[] =>
  globSync([...globs], { cwd: root }).map((path) => join(root, path))

const withoutComments = (path: string): string => readSetting(path).replace(/^\s*[#;].*/gm, '')
