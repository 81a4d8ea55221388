/** Implements `starling podman network`, `install` and `uninstall`. */

import { resolve } from 'node:path'
import { type Place, withPlace } from '../../../cli/network-place.ts'
import { exitCode, fail, printJson, type Shared } from '../../../cli/session.ts'
import { printable } from '../../../core/text/printable.ts'
import { InstallationError, installPlugin, removePlugin, survey } from '../../cni/installation.ts'
import { unusualCniSocket } from '../../cni/socket-path.ts'
import {
  createCommand,
  createNetwork,
  driver,
  listNetworks,
  type Network,
  networkBackend,
  ownNetworks,
  PodmanError,
} from '../networks.ts'

export interface PluginOptions extends Shared {
  readonly pluginDir: string
}

export interface NetworkOptions extends PluginOptions {
  /** The plugin searches this directory for CNI plugins before the usual ones. */
  readonly binDir?: string
  readonly print?: true
}

export const network = (name: string, options: NetworkOptions): Promise<number> =>
  withPlace(name, options, async (place) => {
    const wanted = wantedNetwork(place, options)
    if (options.print)
      return report(options, wanted, { text: createCommand(wanted), created: false })
    return reportingFailure(options, () => make(wanted, place, options))
  })

export const install = (options: PluginOptions): Promise<number> =>
  reportingFailure(options, async () => {
    const binary = await installDriver(options)
    if (options.json)
      printJson({
        /** Path of the plugin. */
        binary,
      })
    else console.log(`wrote ${printable(binary)}`)
    return exitCode.fine
  })

export const uninstall = (options: PluginOptions): Promise<number> =>
  reportingFailure(options, async () => {
    // Without the plugin, podman could not release the addresses and ports of their containers.
    const names = (await ownNetworks()).join(' ')
    if (names !== '') {
      const message = `podman still needs the plugin: first run podman network rm ${names}`
      return fail(options, 'podman-refused', message)
    }
    const removed = await removePlugin(resolve(options.pluginDir), driver)
    const lines = removed.map((path) => `removed ${printable(path)}`)
    if (options.json)
      printJson({
        /** Files that were removed. */
        removed,
      })
    else console.log(lines.join('\n') || 'nothing to remove')
    return exitCode.fine
  })

const usualMtu = 1_500

const installDriver = ({ pluginDir, socket }: PluginOptions): Promise<string> =>
  installPlugin(resolve(pluginDir), unusualCniSocket(socket), driver)

/** The network has no subnet, so it stays right if the host gets another one. */
function wantedNetwork(
  { name, bridge, mtu = usualMtu }: Place,
  { binDir }: NetworkOptions,
): Network {
  const options = new Map([['bridge', bridge]])
  if (mtu !== usualMtu) options.set('mtu', `${mtu}`)
  if (binDir !== undefined) options.set('cni_path', resolve(binDir))
  return { name, driver, options }
}

async function make(
  wanted: Network,
  { name, subnets }: Place,
  options: NetworkOptions,
): Promise<number> {
  if ((await networkBackend()) === 'cni')
    return fail(
      options,
      'podman-refused',
      'this podman uses CNI, not netavark: run starling cni install',
    )
  const existing = (await listNetworks()).find((each) => each.name === name)
  const how = existing && difference(existing, wanted)
  if (how) {
    const message = `network ${name} already exists, but ${how}: podman network rm ${name}, or choose another name`
    return fail(options, 'network-differs', message)
  }
  const { further } = await survey((existing ?? wanted).options.get('cni_path'))
  if (!further.includes('portmap'))
    console.error('starling: there is no CNI plugin portmap: containers get no published ports')
  await installDriver(options)
  if (existing)
    return report(options, wanted, {
      text: `network ${name} already exists, as it should be`,
      created: false,
    })
  try {
    await createNetwork(wanted)
  } catch (thrown) {
    if (!(thrown instanceof PodmanError) || !/(find|unsupported) driver/.test(thrown.message))
      throw thrown
    const message = `podman does not find the plugin in ${options.pluginDir}: use podman 5, with that directory in netavark_plugin_dirs of containers.conf`
    return fail(options, thrown.code, message)
  }
  const text = `network ${name} gives containers addresses of ${subnets.join(' and ')}: podman run --network ${name} IMAGE`
  return report(options, wanted, { text, created: true })
}

function difference(is: Network, wanted: Network): string | undefined {
  if (is.driver !== driver) return `its driver is ${is.driver} and must be ${driver}`
  // A smaller MTU than possible also works.
  if (mtuIn(is) > mtuIn(wanted)) return `its MTU is ${mtuIn(is)} and must be ${mtuIn(wanted)}`
  for (const [key, value] of wanted.options) {
    const has = is.options.get(key) ?? 'not set'
    if (key !== 'mtu' && has !== value) return `its option ${key} is ${has} and must be ${value}`
  }
  return undefined
}

const mtuIn = ({ options }: Network): number => Number(options.get('mtu') ?? usualMtu)

async function reportingFailure(options: Shared, act: () => Promise<number>): Promise<number> {
  try {
    return await act()
  } catch (thrown) {
    if (!(thrown instanceof InstallationError || thrown instanceof PodmanError)) throw thrown
    return fail(options, thrown.code, thrown.message)
  }
}

function report(
  { json }: Shared,
  wanted: Network,
  { text, created }: { readonly text: string; readonly created: boolean },
): number {
  if (json)
    printJson({
      /** Name of the network. */
      network: wanted.name,
      /** This call created it. */
      created,
      /** The `podman` command that creates the same network. */
      command: createCommand(wanted),
    })
  else console.log(printable(text))
  return exitCode.fine
}
