/** Lists, creates and removes networks by running `podman`, which has no daemon to query. */

import { execFile } from 'node:child_process'
import { quoteShellWord } from '../../core/text/shell-word.ts'
import { CodedError } from '../../ports/errors.ts'

export class PodmanError extends CodedError<'no-podman' | 'podman-refused'> {}

export interface PodmanNetwork {
  readonly name: string
  readonly driver: string
  readonly options: ReadonlyMap<string, string>
  /** True if it has labels or resolvers, which starling gives no network. */
  readonly hasExtras?: boolean
}

/** The driver's name, which podman takes from the plugin's file name. */
export const podmanDriverName = 'starling'

/** Returns `netavark` or `cni`. */
export const readPodmanNetworkBackend = (): Promise<string> =>
  runPodman(['info', '--format', '{{.Host.NetworkBackend}}'])

type ListedNetwork = Record<'name' | 'driver', string> &
  Partial<Record<'options' | 'labels' | 'network_dns_servers', object>>

export async function listNetworks(): Promise<readonly PodmanNetwork[]> {
  const text = await runPodman(['network', 'ls', '--format', 'json'])
  try {
    const listed = JSON.parse(text) as ListedNetwork[]
    return listed.map(({ name, driver, options, labels, network_dns_servers }) => ({
      hasExtras: [labels, network_dns_servers].some((each) => Object.keys(each ?? {})[0]),
      name,
      driver,
      options: new Map(Object.entries(options ?? {})),
    }))
  } catch {
    throw new PodmanError(
      'podman-refused',
      `podman network ls prints no list: ${text.slice(0, 80)}`,
    )
  }
}

/** Returns the podman networks that use starling's driver. Empty if podman is not installed. */
export async function listStarlingNetworks(): Promise<readonly PodmanNetwork[]> {
  try {
    return (await listNetworks()).filter((each) => each.driver === podmanDriverName)
  } catch (thrown) {
    if (thrown instanceof PodmanError && thrown.code === 'no-podman') return []
    throw thrown
  }
}

/** Returns the names of a network's containers, including stopped ones. */
export async function listContainersOnNetwork(network: string): Promise<readonly string[]> {
  const names = await runPodman([
    'ps',
    '--all',
    `--filter=network=${network}`,
    '--format={{.Names}}',
  ])
  return names.match(/\S+/g) ?? []
}

export async function createNetwork(network: PodmanNetwork): Promise<void> {
  await runPodman(networkCreateArgs(network))
}

export async function removeNetwork(name: string): Promise<void> {
  await runPodman(['network', 'rm', '--', name])
}

/** True if the network has just what `starling podman network` gives it, so that removing it loses nothing. */
export const isAsStarlingCreatesIt = ({ options, hasExtras }: PodmanNetwork): boolean =>
  !hasExtras &&
  options.has('bridge') &&
  options.keys().every((key) => ['bridge', 'mtu', 'cni_path'].includes(key))

export const formatCommandToCreatePodmanNetwork = (network: PodmanNetwork): string =>
  ['podman', ...networkCreateArgs(network).map(quoteShellWord)].join(' ')

const networkCreateArgs = ({ name, driver, options }: PodmanNetwork): readonly string[] => [
  ...['network', 'create', '--driver', driver],
  ...[...options].flatMap(([key, value]) => ['--opt', `${key}=${value}`]),
  name,
]

const commandTimeoutMs = 45_000

function runPodman(args: readonly string[]): Promise<string> {
  return new Promise((resolve, reject) => {
    execFile('podman', args, { timeout: commandTimeoutMs }, (error, stdout, stderr) => {
      if (!error) return resolve(stdout.trim())
      if (error.code === 'ENOENT') {
        const message = 'podman is not in the PATH: install it, or get the command with --print'
        return reject(new PodmanError('no-podman', message))
      }
      // The error is the last line of stderr. Warnings come before it.
      const last = stderr
        .trim()
        .split('\n')
        .at(-1)
        ?.replace(/^Error: /, '')
      const why = error.killed
        ? `no answer within ${commandTimeoutMs / 1_000} s`
        : last || `code ${error.code}`
      reject(new PodmanError('podman-refused', `podman ${args[0]} fails: ${why}`))
    })
  })
}
