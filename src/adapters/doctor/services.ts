/** Detects systemd-networkd, NetworkManager and Docker by their files, and reads their network settings. */

import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { basename } from 'node:path'
import { hostPath, hostRoot } from '../../ports/host-path.ts'
import { parseJson } from '../../wire/files/json.ts'
import {
  canSeeHostProcesses,
  type HostFact,
  knownFact,
  readFileAsHostFact,
  tryReadText,
  unknownFact,
} from './fact.ts'

export interface NetworkdFacts {
  readonly isRunning: boolean
  readonly managesForeignRoutes: boolean
  /** The .network file that systemd-networkd applies to the container bridge. Empty if there is none. */
  readonly bridgeFile: string
}

export interface NetworkManagerFacts {
  readonly isRunning: boolean
  /** Name patterns of the interfaces that NetworkManager does not manage. */
  readonly unmanaged: readonly string[]
}

export interface DockerFacts {
  readonly isThere: boolean
  /**
   * The address pools from which Docker assigns subnets to networks that specify none. Undefined if Docker uses its
   * defaults.
   */
  readonly pools: readonly string[] | undefined
}

export async function readNetworkdFacts(bridge: string): Promise<HostFact<NetworkdFacts>> {
  const running = await checkIsRunning('/run/systemd/netif/state', 'systemd-networkd')
  if (!running.isKnown) return running
  const places = ['/etc/systemd', '/run/systemd', '/usr/local/lib/systemd', '/usr/lib/systemd']
  const texts = await readConfigFiles('networkd.conf', places.map(hostPath))
  const values = texts.flatMap((text) =>
    [...text.matchAll(/^\s*ManageForeignRoutes\s*=\s*(\S+)\s*$/gim)].map(([, value = '']) => value),
  )
  const isOff = /^(no|false|off|n|f|0)$/i.test(values.at(-1) ?? 'yes')
  const bridgeFile = await networkFileOf(bridge)
  return knownFact({ isRunning: running.value, managesForeignRoutes: !isOff, bridgeFile })
}

async function networkFileOf(link: string): Promise<string> {
  const index = await tryReadText(`/sys/class/net/${link}/ifindex`)
  const text = (await tryReadText(`/run/systemd/netif/links/${index ?? ''}`)) ?? ''
  const isLeftAlone = /^ADMIN_STATE=unmanaged$/m.test(text)
  return isLeftAlone ? '' : (/^NETWORK_FILE=(.+)$/m.exec(text)?.[1] ?? '')
}

export async function readNetworkManagerFacts(): Promise<HostFact<NetworkManagerFacts>> {
  const running = await checkIsRunning('/run/NetworkManager', 'NetworkManager')
  if (!running.isKnown) return running
  const places = ['/etc/NetworkManager', '/run/NetworkManager', '/usr/lib/NetworkManager']
  const texts = await readConfigFiles('NetworkManager.conf', places.map(hostPath), 'conf.d')
  const unmanaged = texts.flatMap((text) =>
    [...text.matchAll(/^\s*unmanaged-devices\s*[+]?=\s*(.+)$/gim)].flatMap(([, list = '']) =>
      [...list.matchAll(/interface-name:=?([^;,\s]+)/g)].map(([, name = '']) => name),
    ),
  )
  return knownFact({ isRunning: running.value, unmanaged })
}

export async function readDockerFacts(
  links: ReadonlyMap<string, number>,
): Promise<HostFact<DockerFacts>> {
  const text = await readFileAsHostFact(hostPath('/etc/docker/daemon.json'))
  if (!text.isKnown) return text
  const isThere = existsSync('/var/run/docker.sock') || links.has('docker0')
  if (text.value === undefined) {
    // Inside a container, the host's daemon.json may exist without being visible, so report the settings as unknown.
    if (isThere && !(await canSeeHostFiles())) return unknownInContainer("Docker's settings")
    return knownFact({ isThere, pools: undefined })
  }
  const parsed = parseJson(text.value || '{}')
  if ('errorPosition' in parsed) {
    return unknownFact(
      `/etc/docker/daemon.json is not JSON: ${parsed.errorPosition}`,
      'correct it: dockerd does not start with it',
    )
  }
  const { 'default-address-pools': pools } = (parsed.value ?? {}) as {
    'default-address-pools'?: { base?: string }[]
  }
  return knownFact({ isThere, pools: pools?.map(({ base }) => String(base)) })
}

/**
 * Checks whether the program `name` is running. `runtimePath` is the path of a file that the program creates when it
 * runs.
 */
async function checkIsRunning(runtimePath: string, name: string): Promise<HostFact<boolean>> {
  if (existsSync(runtimePath)) return knownFact(true)
  return (await canSeeHostFiles()) ? knownFact(false) : unknownInContainer(`whether ${name} runs`)
}

const canSeeHostFiles = async (): Promise<boolean> => hostRoot !== '' || canSeeHostProcesses()

const unknownInContainer = (what: string): HostFact<never> =>
  unknownFact(`this container cannot see ${what}`, 'run starling doctor on the host itself')

/** Reads a configuration file and the files in its drop-in directories. Later ones take precedence. */
async function readConfigFiles(
  file: string,
  directories: readonly string[],
  dropIns = `${file}.d`,
): Promise<string[]> {
  // If several directories have a file with the same name, the first directory wins. This applies both to drop-ins and
  // to `file` itself.
  const named = new Map<string, string>()
  for (const place of directories) {
    for (const name of await readdir(`${place}/${dropIns}`).catch(() => [])) {
      if (name.endsWith('.conf') && !named.has(name)) named.set(name, `${place}/${dropIns}/${name}`)
    }
  }
  const dropInPaths = [...named.values()].sort((a, b) => (basename(a) < basename(b) ? -1 : 1))
  const texts: string[] = []
  for (const path of [...directories.map((place) => `${place}/${file}`), ...dropInPaths]) {
    const text = await tryReadText(path)
    const isSecondMain = !dropInPaths.includes(path) && texts.length > 0
    if (text !== undefined && !isSecondMain) texts.push(text)
  }
  return texts
}
