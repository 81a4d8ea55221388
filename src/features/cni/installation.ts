/** Installs and inspects starling's CNI plugin and its network configuration files. */

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { readdir, readFile, rm } from 'node:fs/promises'
import { dirname, extname, join, resolve } from 'node:path'
import { readInterfaceMtu } from '../../adapters/host/mtu.ts'
import { ignoreMissingFile } from '../../ports/errors.ts'
import { parseJson } from '../../wire/files/json.ts'
import { decodeText } from '../../wire/files/text.ts'
import { addChecksum, readUneditedNetworkName } from './authorship.ts'
import {
  InstallationError,
  replaceIfChanged,
  rethrowAsInstallationError,
} from './installed-file.ts'
import { addMissingPlugins, isSymlinkDanglingInContainer } from './standard-plugins.ts'
import {
  commonCniVersions,
  conflistFileName,
  formatConflist,
  ipamPluginName,
  isBuggyBandwidthPlugin,
  type OptionalPlugin,
  optionalPlugins,
  parseOwnNetworkName,
  parseSupportedVersions,
  whyConflistIsUnreadable,
} from './wire/conflist.ts'
import type { CniVersion } from './wire/network-config.ts'

export interface CniDirectories {
  /** The plugin directory. If undefined, the directory of the `bridge` plugin is used. */
  readonly binDir?: string | undefined
  readonly confDir: string
}

export interface CniInstallRequest extends CniDirectories {
  /** The names of the CNI networks for which to write config files. Must not be empty. */
  readonly networks: readonly string[]
  readonly bridge: string
  /** The interface that leads to other hosts. Empty if unknown. */
  readonly uplink: string
  /** True if the agent serves DNS. */
  readonly dns?: boolean
  /** The socket that the plugin should call, or undefined for the plugin's default. */
  readonly cniSocket: string | undefined
  readonly isKubernetes?: boolean
  /** True for an agent that maintains the network files, and so also reverts edits. */
  readonly repairs?: boolean
}

export interface CniInstallResult {
  readonly binary: string
  readonly conflists: readonly string[]
  readonly versions: readonly CniVersion[]
  readonly warnings: readonly string[]
}

/**
 * Installs the plugin and the networks, skipping files that are unchanged. Rejects with an InstallationError on
 * failure.
 */
export async function installCniPluginAndNetworks(
  wanted: CniInstallRequest,
): Promise<CniInstallResult> {
  const warnings: string[] = []
  const { confDir, networks, bridge, dns } = wanted
  if (wanted.binDir !== undefined)
    await addMissingPlugins(wanted.binDir, { launcher: bundledPluginPath() })
  const found = await findStandardPlugins(wanted.binDir)
  const { directory, versions, further, failsAtCheck } = wanted.isKubernetes
    ? found
    : withoutFaultyPlugin(found)
  for (const name of optionalPlugins) {
    if (further.includes(name)) continue
    const cause = found.further.includes(name)
      ? `the CNI plugin ${name} crashes at CHECK before version 1.9.1, so the network leaves it out`
      : `there is no CNI plugin ${name}`
    warnings.push(`${cause}: containers get no ${optionalPluginPurposes[name]}`)
  }
  const mtu = await readInterfaceMtu(wanted.uplink)
  if (mtu === undefined) warnings.push('the MTU of the uplink is not known: containers get 1500')

  // Install the plugin before the network files that refer to it, because runtimes start using a new file immediately.
  const binary = await installPlugin(directory, wanted.cniSocket)
  const conflists: string[] = []
  for (const name of networks) {
    const path = join(confDir, conflistFileName(name))
    const network = { name, bridge, mtu, further, dns, failsAtCheck, versions }
    await assertNotForeignFile(path)
    if (existsSync(path) && !wanted.repairs && readUneditedNetworkName(path) === undefined)
      warnings.push(`kept ${path}, which has been edited: remove it to get a new one`)
    else {
      await replaceIfChanged(path, addChecksum(formatConflist(network)), 0o644)
      conflists.push(path)
    }
  }
  return { binary, conflists, versions, warnings }
}

/**
 * Installs the plugin binary, but no CNI network configuration. The binary is replaced atomically, so running plugin
 * processes are not affected.
 */
export async function installPlugin(
  directory: string,
  cniSocket: string | undefined,
  name: string = ipamPluginName,
): Promise<string> {
  const source = bundledPluginPath()
  if (!existsSync(source)) {
    const message = `${source} is missing: this starling was built without a C compiler; build it with one (gcc)`
    throw new InstallationError('no-plugin', message)
  }
  const path = join(directory, name)
  if (await isScript(path))
    throw new InstallationError('foreign', `${path} is a script of yours: rename or remove it`)
  const socketFile = socketFileOf(path)
  if (cniSocket === undefined)
    await rethrowAsInstallationError(() => rm(socketFile, { force: true }))
  else await replaceIfChanged(socketFile, `${cniSocket}\n`, 0o644)
  await replaceIfChanged(path, await readFile(source), 0o755)
  return path
}

/** Returns the socket that each installed plugin calls, or undefined for a plugin that uses the default. */
export function socketsOfInstalledPlugins(
  directory: string | undefined,
  name: string = ipamPluginName,
): Promise<(string | undefined)[]> {
  const plugins = (directory === undefined ? defaultPluginDirectories : [directory])
    .map((each) => join(each, name))
    .filter(existsSync)
  return Promise.all(
    plugins.map(async (plugin) => {
      const text = await readFile(socketFileOf(plugin), 'utf8').catch(ignoreMissingFile)
      return text?.split('\n')[0]
    }),
  )
}

interface UnreadableFile {
  readonly path: string
  readonly why: string
}

export interface CniInstallationState {
  /** All CNI network configuration files, in the order in which container runtimes read them. */
  readonly files: readonly string[]
  /** The entries of `files` that define starling networks. */
  readonly starlingFiles: readonly string[]
  readonly unreadableFiles: readonly UnreadableFile[]
  /**
   * The CNI spec versions that all plugins support, in ascending order. If there are none, `noVersionsReason` explains
   * why.
   */
  readonly versions: readonly CniVersion[]
  readonly noVersionsReason?: string
  /**
   * How the installed plugin compares to the bundled one. `other` is a different version, and `unknown` means that no
   * comparison was possible.
   */
  readonly plugin: 'same' | 'other' | 'absent' | 'unknown'
  /** The directory that holds the CNI plugin binaries, if it was found. */
  readonly directory?: string
}

/** Inspects the installed networks. Rejects if the directory cannot be read. */
export async function inspectNetworkFiles(
  confDir: string,
): Promise<Pick<CniInstallationState, 'files' | 'starlingFiles' | 'unreadableFiles'>> {
  const files = await listNetworkFiles(confDir)
  const starlingFiles: string[] = []
  const unreadableFiles: UnreadableFile[] = []
  for (const path of files) {
    const file = await readFile(path)
    const why = whyConflistIsUnreadable(file)
    if (why !== undefined) unreadableFiles.push({ path, why })
    else if (parseOwnNetworkName(decodeText(file)) !== undefined) starlingFiles.push(path)
  }
  return { files, starlingFiles, unreadableFiles }
}

/** Inspects the installed networks and plugins. Rejects if a directory cannot be read. */
export async function inspectCniInstallation({
  binDir,
  confDir,
}: CniDirectories): Promise<CniInstallationState> {
  const networks = await inspectNetworkFiles(confDir)
  try {
    const { directory, versions } = await findStandardPlugins(binDir)
    const plugin = await compareWithBundledPlugin(join(directory, ipamPluginName))
    return { ...networks, versions, plugin, directory }
  } catch (thrown) {
    if (!(thrown instanceof InstallationError)) throw thrown
    return { ...networks, versions: [], noVersionsReason: thrown.message, plugin: 'unknown' }
  }
}

export async function compareWithBundledPlugin(
  path: string,
): Promise<CniInstallationState['plugin']> {
  if (!existsSync(path)) return 'absent'
  if (!existsSync(bundledPluginPath())) return 'unknown'
  if (await isScript(path)) return 'unknown'
  return (await readFile(path)).equals(await readFile(bundledPluginPath())) ? 'same' : 'other'
}

/** Returns the network files that sort before `conflist` in its directory. Most runtimes use only the first file. */
export async function networkFilesTakingPrecedence(conflist: string): Promise<readonly string[]> {
  return (await listNetworkFiles(dirname(conflist))).filter((path) => path < conflist)
}

export const defaultConfDir = '/etc/cni/net.d'
export const defaultPluginDirectories = ['/opt/cni/bin', '/usr/lib/cni', '/usr/libexec/cni']

/** The CNI versions assumed for a plugin that cannot be run. Every release since 2019 supports them. */
const assumedCniVersions: readonly CniVersion[] = ['0.3.1', '0.4.0']

const optionalPluginPurposes: Readonly<Record<OptionalPlugin, string>> = {
  portmap: 'published ports',
  bandwidth: 'limits of bandwidth',
}

interface StandardPlugins {
  readonly directory: string
  readonly versions: readonly CniVersion[]
  readonly further: readonly OptionalPlugin[]
  readonly failsAtCheck: boolean
}

/**
 * Finds the standard CNI plugins, such as `bridge`. Rejects with an InstallationError if the installed ones are not
 * enough to attach a container.
 */
export async function findStandardPlugins(binDir: string | undefined): Promise<StandardPlugins> {
  const dirs = [...(binDir === undefined ? [] : [resolve(binDir)]), ...defaultPluginDirectories]
  const bridge = await findPlugin('bridge', dirs)
  if (!bridge) {
    const message = `there is no CNI plugin bridge in ${dirs.join(', ')}: install containernetworking-plugins, or name the directory of the plugins`
    throw new InstallationError('no-bridge-plugin', message)
  }
  const further: OptionalPlugin[] = []
  const known = [bridge.versions]
  let failsAtCheck = false
  for (const name of optionalPlugins) {
    const plugin = await findPlugin(name, dirs)
    if (!plugin) continue
    further.push(name)
    known.push(plugin.versions)
    failsAtCheck ||=
      name === 'bandwidth' &&
      isBuggyBandwidthPlugin(await readProgramOutput(plugin.path, '', 'stderr'))
  }
  const versions = commonCniVersions(known)
  if (versions.length === 0) {
    const message =
      'the CNI plugins of this host have no version in common: install plugins of one release'
    throw new InstallationError('no-common-version', message)
  }
  const directory = binDir === undefined ? bridge.directory : resolve(binDir)
  return { directory, versions, further, failsAtCheck }
}

/**
 * Leaves out a `bandwidth` plugin that crashes on CHECK, so that CHECK can stay on. Nomad rebuilds an allocation's
 * network after a reboot only if CHECK fails. Kubernetes keeps the plugin, because Pods' annotations depend on it.
 */
const withoutFaultyPlugin = (plugins: StandardPlugins): StandardPlugins => ({
  ...plugins,
  further: plugins.further.filter((name) => !(plugins.failsAtCheck && name === 'bandwidth')),
  failsAtCheck: false,
})

async function findPlugin(
  name: string,
  directories: readonly string[],
): Promise<
  | { readonly directory: string; readonly path: string; readonly versions: readonly CniVersion[] }
  | undefined
> {
  for (const directory of directories) {
    const path = join(directory, name)
    const versions = isSymlinkDanglingInContainer(path)
      ? assumedCniVersions
      : parseSupportedVersions(await readProgramOutput(path, 'VERSION', 'stdout'))
    if (versions.length > 0) return { directory, path, versions }
  }
  return undefined
}

/** Returns the program's output, or an empty string if it cannot be run, fails or hangs. */
function readProgramOutput(
  program: string,
  command: string,
  stream: 'stdout' | 'stderr',
): Promise<string> {
  const env = { CNI_COMMAND: command }
  return new Promise((answered) => {
    const child = execFile(program, { env, timeout: 5_000 }, (error, stdout, stderr) =>
      answered(error ? '' : stream === 'stdout' ? stdout : stderr),
    )
    // Ignore EPIPE: the program may exit without reading its input.
    child.stdin?.on('error', () => {})
    child.stdin?.end('{"cniVersion":"1.0.0"}')
  })
}

/** The operator may have wrapped the plugin. */
const isScript = async (path: string): Promise<boolean> =>
  existsSync(path) && (await readFile(path, 'latin1')).startsWith('#!')

export const socketFileOf = (plugin: string): string => `${plugin}.socket`

/** Returns the path of the bundled plugin binary. */
const bundledPluginPath = (): string => {
  const dist = extname(import.meta.filename) === '.ts' ? '../../../dist' : '.'
  const platform = `linux-${process.arch}`
  return join(import.meta.dirname, dist, 'native', platform, ipamPluginName)
}

async function assertNotForeignFile(path: string): Promise<void> {
  if (!existsSync(path)) return
  const text = decodeText(await readFile(path))
  if (parseOwnNetworkName(text) !== undefined) return
  const parsed = parseJson(text)
  const fault =
    'errorPosition' in parsed
      ? `is not JSON (${parsed.errorPosition})`
      : "is not a network of starling's"
  throw new InstallationError('foreign', `${path} ${fault}: rename or remove it`)
}

/** Returns the CNI network files in a directory, in the order in which runtimes read them. */
async function listNetworkFiles(directory: string): Promise<readonly string[]> {
  const names = existsSync(directory) ? await readdir(directory) : []
  return names
    .filter((name) => ['.conf', '.conflist', '.json'].includes(extname(name)))
    .sort()
    .map((name) => join(directory, name))
}
