/** The `starling doctor` checks for CNI plugins and network files. */

import { type Fact, known, unknown } from '../../../adapters/doctor/fact.ts'
import {
  type Check,
  type Facts,
  type Finding,
  fail,
  judged,
  ok,
  warn,
} from '../../../cli/doctor/check.ts'
import { listed } from '../../../core/text/listed.ts'
import { codeOf } from '../../../ports/thrown.ts'
import { type Inspection, inspect } from '../installation.ts'

export interface CniFacts extends Facts {
  readonly cni: Fact<Inspection>
  /** Empty if the agent writes no network. */
  readonly cniConfDir: string
}

export async function gather({ setup }: Facts): Promise<Omit<CniFacts, keyof Facts>> {
  const [cniConfDir = '', binDir] = ['cniConfDir', 'cniBinDir'].map((key) => setup.written.get(key))
  const cni = await inspect({
    confDir: cniConfDir || '/etc/cni/net.d',
    binDir: binDir || undefined,
  }).then(known, (thrown) =>
    unknown(`the directory cannot be read (${codeOf(thrown)})`, 'run it as root'),
  )
  return { cni, cniConfDir }
}

export const checks: readonly Check<CniFacts>[] = [
  {
    code: 'cni-network',
    group: 'containers',
    wrong:
      'Another network comes first, and most runtimes use only the first; a file is not JSON; or the network that the agent should write is missing.',
    fix: 'Rename the file of the other network; correct the file; or `starling cni install`.',
    judge: (facts) =>
      judged(facts.cni, 'CNI networks', ({ files, ours, unread }) => [
        ...unread.map(({ path, why }) =>
          warn(`CNI runtimes cannot read ${path}: ${why}`, 'correct it, rename it or remove it'),
        ),
        judgeNetworks(facts, files, ours),
      ]),
  },
  {
    code: 'cni-plugins',
    group: 'containers',
    wrong:
      'There is a network of starling, but its plugins are missing, have no CNI version in common, or belong to another version of starling.',
    fix: 'Install containernetworking-plugins, then `starling cni install`.',
    judge: ({ cni, cniConfDir }) =>
      judged(cni, 'CNI plugins', ({ ours, versions, lack, plugin }) => {
        if (ours.length === 0 && cniConfDir === '') return []
        if (lack !== undefined) return fail(lack, 'apt-get install containernetworking-plugins')
        if (plugin === 'absent') return fail('the plugin starling-ipam is missing', install)
        const newest = `CNI ${versions.at(-1) ?? '?'}`
        if (plugin === 'other') {
          return warn(`starling-ipam is not the plugin of this starling (${newest})`, install)
        }
        return ok(`all plugins know ${newest}`)
      }),
  },
]

const install = 'starling cni install'

function judgeNetworks(
  { cniConfDir, agent }: CniFacts,
  files: readonly string[],
  ours: readonly string[],
): Finding {
  const [first] = files
  const [own] = ours
  if (own === undefined) {
    if (cniConfDir !== '' && agent) {
      return fail(
        `the network that the agent should write into ${cniConfDir} is not there`,
        'starling status says why',
      )
    }
    const others = files.length > 0 ? ` (others are: ${listed(files)})` : ''
    return ok(`no CNI network of starling is installed${others}`)
  }
  if (first === own) return ok(`runtimes find ${own} first`)
  return warn(
    `${first} comes before ${own}, and most runtimes use only the first file`,
    `mv ${first} ${first}.off, unless it is meant to come first`,
  )
}
