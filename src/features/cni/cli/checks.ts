/** The `starling doctor` checks for CNI plugins and network files. */

import { type HostFact, knownFact, unknownFact } from '../../../adapters/doctor/fact.ts'
import {
  type CheckFinding,
  type DoctorCheck,
  type DoctorFacts,
  evaluateFactIfKnown,
  failureFinding,
  okFinding,
  warningFinding,
} from '../../../cli/doctor/check.ts'
import { formatShortList } from '../../../core/text/format-list.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import {
  type CniInstallationState,
  defaultConfDir,
  inspectCniInstallation,
} from '../installation.ts'

export interface CniFacts extends DoctorFacts {
  readonly cni: HostFact<CniInstallationState>
  /** The directory in which the agent writes its CNI network file. Empty if it writes none. */
  readonly cniConfDir: string
}

export async function gatherExtraFacts({
  setup,
}: DoctorFacts): Promise<Omit<CniFacts, keyof DoctorFacts>> {
  const [cniConfDir = '', binDir] = ['cniConfDir', 'cniBinDir'].map((key) =>
    setup.valuesByKey.get(key),
  )
  const cni = await inspectCniInstallation({
    confDir: cniConfDir || defaultConfDir,
    binDir: binDir || undefined,
  }).then(knownFact, (thrown) =>
    unknownFact(`the directory cannot be read (${errorCodeOf(thrown)})`, 'run it as root'),
  )
  return { cni, cniConfDir }
}

export const checks: readonly DoctorCheck<CniFacts>[] = [
  {
    code: 'cni-network',
    group: 'containers',
    failureDescription:
      'Another network comes first, and most runtimes use only the first; a file is not JSON; or the network that the agent should write is missing.',
    fix: 'Rename the file of the other network; correct the file; or `starling cni install`.',
    evaluate: (facts) =>
      evaluateFactIfKnown(
        facts.cni,
        'CNI networks',
        ({ files, starlingFiles, unreadableFiles }) => [
          ...unreadableFiles.map(({ path, why }) =>
            warningFinding(
              `CNI runtimes cannot read ${path}: ${why}`,
              'correct it, rename it or remove it',
            ),
          ),
          checkNetworks(facts, files, starlingFiles),
        ],
      ),
  },
  {
    code: 'cni-plugins',
    group: 'containers',
    failureDescription:
      'There is a network of starling, but its plugins are missing, have no CNI version in common, or belong to another version of starling.',
    fix: 'Install containernetworking-plugins, then `starling cni install`.',
    evaluate: ({ cni, cniConfDir }) =>
      evaluateFactIfKnown(cni, 'CNI plugins', (installation) =>
        installation.starlingFiles.length === 0 && cniConfDir === ''
          ? []
          : checkPlugins(installation),
      ),
  },
]

const installCommand = 'starling cni install'

export function checkPlugins({
  versions,
  noVersionsReason,
  plugin,
}: CniInstallationState): CheckFinding {
  if (noVersionsReason !== undefined)
    return failureFinding(noVersionsReason, 'apt-get install containernetworking-plugins')
  if (plugin === 'absent')
    return failureFinding('the plugin starling-ipam is missing', installCommand)
  const newest = `CNI ${versions.at(-1) ?? '?'}`
  if (plugin === 'other') {
    return warningFinding(
      `starling-ipam is not the plugin of this starling (${newest})`,
      installCommand,
    )
  }
  return okFinding(`all plugins know ${newest}`)
}

function checkNetworks(
  { cniConfDir, agent }: CniFacts,
  files: readonly string[],
  ours: readonly string[],
): CheckFinding {
  const [first] = files
  const [own] = ours
  if (own === undefined) {
    if (cniConfDir !== '' && agent) {
      return failureFinding(
        `the network that the agent should write into ${cniConfDir} is not there`,
        'starling status says why',
      )
    }
    const others = files.length > 0 ? ` (others are: ${formatShortList(files)})` : ''
    return okFinding(`no CNI network of starling is installed${others}`)
  }
  if (first === own) return okFinding(`runtimes find ${own} first`)
  return warningFinding(
    `${first} comes before ${own}, and most runtimes use only the first file`,
    `mv ${first} ${first}.off, unless it is meant to come first`,
  )
}
