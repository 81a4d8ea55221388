/** Adds the shared labels to `starling status`. */

import type { FeatureCommands } from '../../../cli/feature.ts'
import { formatCountedNoun, formatShortList } from '../../../core/text/format-list.ts'

export const statusRows: Required<FeatureCommands>['statusRows'] = ({ sharedLabels }) => {
  if (!sharedLabels) return []
  const { prefixes, containers, complete, nodesNotSharing } = sharedLabels
  const count = complete ? formatCountedNoun(containers, 'container') : 'waiting for the whole list'
  const off =
    nodesNotSharing.length > 0 ? `; shareLabels is off on ${formatShortList(nodesNotSharing)}` : ''
  return [['labels', `${prefixes.join(', ')}: ${count}${off}`]]
}
