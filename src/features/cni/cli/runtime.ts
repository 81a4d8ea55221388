/** Detects CNI runtimes for `starling up`, and removes starling's plugin and networks for `starling down`. */

import { readFile } from 'node:fs/promises'
import { type Entry, entriesForNewDirectories, fileEntry } from '../../../cli/changes/entry.ts'
import {
  type ContainerRuntime,
  type InstalledAgent,
  isProgramInstalled,
  type RuntimeCleanupPlan,
  type RuntimeSetupPlan,
} from '../../../cli/runtime.ts'
import type { StepReporter } from '../../../cli/step-reporter.ts'
import { errorMessageOf } from '../../../ports/errors.ts'
import { readUneditedNetworkName } from '../authorship.ts'
import type { CniSettings } from '../feature.ts'
import {
  defaultConfDir,
  inspectCniInstallation,
  socketsOfInstalledPlugins,
} from '../installation.ts'
import type { InstalledFiles } from '../installed-file.ts'
import { describeKeptFiles, findCniFiles } from '../removal.ts'
import { cniSocketPathUnlessDefault } from '../socket-path.ts'

export const runtime: ContainerRuntime<CniSettings> = {
  name: 'CNI',
  planSetup,
  planUpdate,
  findLeftovers,
}

async function planSetup({
  cniConfDir,
}: InstalledAgent<CniSettings>['config']): Promise<RuntimeSetupPlan | false> {
  if (cniConfDir || !['containerd', 'crio', 'nomad', 'podman'].some(isProgramInstalled))
    return false
  const found = await inspectCniInstallation({ confDir: defaultConfDir }).catch(errorMessageOf)
  if (typeof found === 'string') return { skipped: found }
  const [first] = found.files
  if (found.noVersionsReason !== undefined) return { skipped: found.noVersionsReason }
  // Do not install if another CNI network exists. Runtimes use the configuration file whose name sorts first, so
  // adding ours could make them put new containers on our network instead.
  if (found.starlingFiles.length === 0 && first)
    return {
      skipped: `${first} is another network; to add starling's, run starling cni install`,
    }
  if (found.starlingFiles.length === 0)
    return {
      command: ['cni', 'install'],
      entries: entriesForNewDirectories(defaultConfDir),
    }
  // `down` keeps a network of the operator, but removes the plugin that it needs.
  if (found.plugin === 'absent' && found.directory)
    return { command: ['cni', 'install', '--plugin-only', '--bin-dir', found.directory] }
  const advice = found.plugin !== 'other' ? '' : '; to update its plugin, run starling cni install'
  return { skipped: `${found.starlingFiles[0]} exists${advice}` }
}

/**
 * Returns a plan to reinstall the CNI plugin and its network file if they are out of date. The update matters because
 * an old plugin does not pass labels to the agent, and an old network file may lack the DNS settings.
 */
async function planUpdate(
  config: InstalledAgent<CniSettings>['config'],
): Promise<RuntimeSetupPlan | false> {
  // There is nothing to do if `cniConfDir` is set, because the agent then keeps the CNI plugin and its network file up
  // to date.
  if (config.cniConfDir) return false
  const found = await inspectCniInstallation({ confDir: defaultConfDir }).catch(errorMessageOf)
  if (typeof found === 'string' || !found.directory) return false
  if (
    !ownsInstalledCniFiles(
      { config, isMainAgent: false },
      await socketsOfInstalledPlugins(found.directory),
    )
  )
    return false
  const [network] = found.starlingFiles
  const hasDns = 'dns' in config && config.dns === true
  if (network && hasDns && !(await readFile(network, 'utf8')).includes('addsDns')) {
    const names = found.starlingFiles.map(readUneditedNetworkName)
    if (names.every((name) => name !== undefined))
      return { command: ['cni', 'install', ...names.flatMap((name) => ['--network', name])] }
    if (found.plugin !== 'other')
      return {
        skipped: `${network} was edited, and names no resolver; remove it, and run starling cni install`,
      }
  }
  return (
    found.plugin === 'other' && {
      command: ['cni', 'install', '--plugin-only', '--bin-dir', found.directory],
    }
  )
}

async function findLeftovers(agent: InstalledAgent<CniSettings>): Promise<RuntimeCleanupPlan> {
  const { cniConfDir: confDir = defaultConfDir, cniBinDir: binDir } = agent.config
  return {
    async findPlugins(steps) {
      const isOwn = ownsInstalledCniFiles(agent, await socketsOfInstalledPlugins(binDir))
      return entriesForInstalledFiles('CNI', await findCniFiles({ confDir, binDir }), {
        isOwn,
        steps,
      })
    },
  }
}

/** Names what stays. `isOwn` is false if the files serve another agent. */
export async function entriesForInstalledFiles(
  subject: 'CNI' | 'podman',
  found: InstalledFiles,
  { isOwn, steps }: { readonly isOwn: boolean; readonly steps: StepReporter },
): Promise<Entry[]> {
  const { files, directories, kept } = found
  const advice = `if no other agent uses that, run starling ${subject.toLowerCase()} uninstall`
  if (!isOwn && files.length > 0) steps.print(subject, `kept ${files.join(' and ')}; ${advice}`)
  if (!isOwn) return []
  if (kept.length > 0) steps.print(subject, describeKeptFiles(found))
  const entries: Entry[] = []
  for (const path of files) entries.push({ ...fileEntry(path, await readFile(path)), subject })
  return [...entries, ...directories.map((path): Entry => ({ kind: 'directory', path, subject }))]
}

/**
 * True if the installed CNI files belong to this agent, rather than to another agent on the host. The files belong to
 * the agent whose socket every installed plugin calls, or to the main agent if no plugin is installed.
 */
export const ownsInstalledCniFiles = (
  { config, isMainAgent }: Pick<InstalledAgent, 'config' | 'isMainAgent'>,
  sockets: readonly (string | undefined)[],
): boolean =>
  sockets.length === 0
    ? isMainAgent
    : sockets.every((each) => each === cniSocketPathUnlessDefault(config.socket))
