/** Lists what a host has, with the host's own programs, and finds what starling has left behind. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { projectRoot } from '../../project-root.ts'
import type { DockerHost } from '../docker-host.ts'

/** These change without starling. */
const ignoredDirectories = [
  ...['docker', 'containerd', 'dpkg', 'apt', 'systemd'].map((each) => `/var/lib/${each}`),
  ...['docker', 'containerd', 'systemd', 'dbus', 'lock', 'log'].map((each) => `/run/${each}`),
]

const findAll = `find /etc /opt /usr/local /var/lib /run \\( ${ignoredDirectories.map((path) => `-path ${path}`).join(' -o ')} \\) -prune -o`

const listings = {
  file: `${findAll} -printf '%p %y %m %l\\n'; find /run/docker/plugins -type s`,
  contents: `find /etc -type f -exec cksum {} + | awk '{ print $3, $1 }'`,
  unit: `systemctl list-unit-files --no-legend --state=enabled | cut -d ' ' -f 1
    systemctl list-units --no-legend --plain --state=running,failed | cut -d ' ' -f 1 | grep -v ^systemd-`,
  // Each rule is listed with its chain.
  rule: `nft --stateless list ruleset | awk '/^table/ { t = $0 } /^\\t[a-z]/ { c = $0 } !/^\\t?}?$/ { print t, /^table/ ? "" : c, $0 }'`,
  sysctl: `sysctl net | grep -Ev '_count|\\.(docker0|lo)\\.stable_secret'`,
  network: `ip -brief link | cut -d ' ' -f 1; ip route; ip -6 route | grep -v fe80; ip rule; ip -6 rule`,
  Docker: `docker ps -a --format {{.Names}}; docker volume ls -q; docker plugin ls -q; docker network ls --format {{.Name}}`,
}

export async function takeInventory(host: DockerHost): Promise<string[]> {
  const script = Object.entries(listings).map(
    ([kind, listing]) => `{ ${listing}; } 2> /dev/null | tr -s ' \\t' ' ' | sed 's/^/${kind} /'`,
  )
  return (await host.sh(`set +e +o pipefail\n${script.join('\n')}`)).split('\n')
}

export const differencesBetween = (
  before: readonly string[],
  after: readonly string[],
): string[] => [
  ...before.filter((line) => !after.includes(line)).map((line) => `- ${line}`),
  ...after.filter((line) => !before.includes(line)).map((line) => `+ ${line}`),
]

/** Returns the files and sysctls of "What stays" in the manual, in which `*` stands for anything. */
function readPatternsInManual(): RegExp[] {
  const page = readFileSync(join(projectRoot, 'docs/reference/installation.md'), 'utf8')
  const [, section = ''] = /^### What stays\n(.*?)^#/ms.exec(page) ?? []
  return [...section.matchAll(/`((?:\/|net\.)[^`]*)`/g)].map(
    ([, name = '']) => new RegExp(`^${name.replaceAll('.', '\\.').replaceAll('*', '.*')}$`),
  )
}

export function dropWhatTheManualAllows(differences: readonly string[]): string[] {
  const patterns = readPatternsInManual()
  return differences.filter((line) => !patterns.some((each) => each.test(line.split(' ')[2] ?? '')))
}

/** Returns the ports that the firewall opens for everyone, such as `7871/tcp`. firewalld has two lists. */
export async function listOpenPorts(host: DockerHost): Promise<string[][]> {
  const lines = (await host.succeeds('systemctl is-active firewalld'))
    ? ['firewall-cmd --list-ports', 'firewall-cmd --permanent --list-ports']
    : ['ufw status']
  const printed = await Promise.all(lines.map((line) => host.sh(line)))
  return printed.map((text) => [...new Set(text.match(/\b\d+\/(tcp|udp)/g))].sort())
}
