/** Implements `starling podman network`, `install` and `uninstall`. */

import { resolve } from 'node:path'
import {
  type ActualAndWantedProperty,
  assertNetworkHasWantedSettings,
  type ContainerNetworkParameters,
  printOutcomeOfCreatingNetwork,
  withContainerNetworkParameters,
} from '../../../cli/network-parameters.ts'
import { type CommonOptions, printResult, reportFailure } from '../../../cli/session.ts'
import { toPrintable } from '../../../core/text/printable.ts'
import { removeAndPrint } from '../../cni/cli/install.ts'
import { findStandardPlugins, installPlugin } from '../../cni/installation.ts'
import { findPluginFiles } from '../../cni/removal.ts'
import { cniSocketPathUnlessDefault } from '../../cni/socket-path.ts'
import {
  createNetwork,
  formatCommandToCreatePodmanNetwork,
  listNetworks,
  listStarlingNetworks,
  PodmanError,
  type PodmanNetwork,
  podmanDriverName,
  readPodmanNetworkBackend,
} from '../networks.ts'

export interface PluginOptions extends CommonOptions {
  readonly pluginDir: string
}

export interface PodmanNetworkOptions extends PluginOptions {
  /** A directory in which starling's netavark plugin looks for CNI plugins before it tries the standard directories. */
  readonly binDir?: string
  readonly print?: true
}

export const createPodmanNetwork = (name: string, options: PodmanNetworkOptions): Promise<number> =>
  withContainerNetworkParameters(name, options, async (parameters) => {
    const wanted = wantedNetwork(parameters, options)
    if (options.print)
      return printOutcomeOfCreatingNetwork(
        options,
        parameters,
        formatCommandToCreatePodmanNetwork(wanted),
        'printed',
      )
    return ensureNetwork(wanted, parameters, options)
  })

export async function install(options: PluginOptions): Promise<number> {
  const binary = await installDriver(options)
  const json = {
    /** Path of the plugin. */
    binary,
  }
  return printResult(options, json, `wrote ${toPrintable(binary)}`)
}

export async function uninstall(options: PluginOptions): Promise<number> {
  // Keep the plugin while networks use it. Without it, podman could not release their containers' addresses and ports.
  const names = (await listStarlingNetworks()).map(({ name }) => name).join(' ')
  if (names === '')
    return removeAndPrint(
      options,
      await findPluginFiles(resolve(options.pluginDir), podmanDriverName),
    )
  const message = `podman still needs the plugin: first run podman network rm ${names}`
  return reportFailure(options, 'podman-refused', message)
}

const defaultMtu = 1_500

/** Matches the "plugin not found" errors of podman, and of netavark 2, which creates networks for podman. */
const pluginNotFoundPattern = /(unsupported|find) driver|not found in plugin directories/

const installDriver = ({ pluginDir, socket }: PluginOptions): Promise<string> =>
  installPlugin(resolve(pluginDir), cniSocketPathUnlessDefault(socket), podmanDriverName)

/** Returns the podman network to create. It names no subnet, so it remains valid if the host's subnet changes. */
function wantedNetwork(
  { name, bridge, mtu = defaultMtu }: ContainerNetworkParameters,
  { binDir }: PodmanNetworkOptions,
): PodmanNetwork {
  const options = new Map([['bridge', bridge]])
  if (mtu !== defaultMtu) options.set('mtu', `${mtu}`)
  if (binDir !== undefined) options.set('cni_path', resolve(binDir))
  return { name, driver: podmanDriverName, options }
}

async function ensureNetwork(
  wanted: PodmanNetwork,
  parameters: ContainerNetworkParameters,
  options: PodmanNetworkOptions,
): Promise<number> {
  const { name } = parameters
  if ((await readPodmanNetworkBackend()) === 'cni')
    return reportFailure(
      options,
      'podman-refused',
      'this podman uses CNI, not netavark: run starling cni install',
    )
  const existing = (await listNetworks()).find((each) => each.name === name)
  if (existing)
    assertNetworkHasWantedSettings('podman', parameters, propertiesToCompare(existing, wanted))
  const { further } = await findStandardPlugins((existing ?? wanted).options.get('cni_path'))
  if (!further.includes('portmap'))
    console.error('starling: there is no CNI plugin portmap: containers get no published ports')
  await installDriver(options)
  if (existing)
    return printOutcomeOfCreatingNetwork(
      options,
      parameters,
      formatCommandToCreatePodmanNetwork(wanted),
      'existed',
    )
  try {
    await createNetwork(wanted)
  } catch (thrown) {
    if (!(thrown instanceof PodmanError) || !pluginNotFoundPattern.test(thrown.message))
      throw thrown
    const message = `podman does not find the plugin in ${options.pluginDir}: use podman 5 or later, with that directory in netavark_plugin_dirs of containers.conf`
    return reportFailure(options, thrown.code, message)
  }
  return printOutcomeOfCreatingNetwork(
    options,
    parameters,
    formatCommandToCreatePodmanNetwork(wanted),
    'created',
  )
}

const propertiesToCompare = (
  actual: PodmanNetwork,
  wanted: PodmanNetwork,
): ActualAndWantedProperty[] => [
  ['driver', actual.driver, podmanDriverName],
  // Report the MTU only if it is too large. A smaller MTU than the wanted one still works.
  ...(mtuIn(actual) > mtuIn(wanted)
    ? [['MTU', `${mtuIn(actual)}`, `${mtuIn(wanted)}`] as const]
    : []),
  ...[...wanted.options]
    .filter(([key]) => key !== 'mtu')
    .map(([key, value]) => [`option ${key}`, actual.options.get(key), value] as const),
]

const mtuIn = ({ options }: PodmanNetwork): number => Number(options.get('mtu') ?? defaultMtu)
