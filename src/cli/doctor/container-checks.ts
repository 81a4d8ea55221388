/** Checks that container runtimes find what they need. */

import { listed } from '../../core/text/listed.ts'
import { type Check, type Facts, type Finding, fail, judged, ok, warn } from './check.ts'

export const containerChecks: readonly Check[] = [
  {
    code: 'cni-network',
    wrong:
      'Another network comes first, and most runtimes use only the first; a file is not JSON; or the network that the agent should write is missing.',
    mend: 'Rename the file of the other network; correct the file; or `starling cni install`.',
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
    wrong:
      'There is a network of starling, but its plugins are missing, have no CNI version in common, or belong to another version of starling.',
    mend: 'Install containernetworking-plugins, then `starling cni install`.',
    judge: ({ cni, setup }) =>
      judged(cni, 'CNI plugins', ({ ours, versions, lack, plugin }) => {
        if (ours.length === 0 && setup.cniConfDir === '') return []
        if (lack !== '') return fail(lack, 'apt-get install containernetworking-plugins')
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
  { setup, agent }: Facts,
  files: readonly string[],
  ours: readonly string[],
): Finding {
  const [first] = files
  const [own] = ours
  if (own === undefined) {
    if (setup.cniConfDir !== '' && agent) {
      return fail(
        `the network that the agent should write into ${setup.cniConfDir} is not there`,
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
