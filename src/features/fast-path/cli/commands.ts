/** Adds the fast path to `starling status`. */

import type { FeatureCommands } from '../../../cli/feature.ts'
import { formatCountedNoun } from '../../../core/text/format-list.ts'

export const statusRows: Required<FeatureCommands>['statusRows'] = ({ fastPath }) => {
  if (!fastPath) return []
  const { connections, obstacle, uncounted } = fastPath
  if (obstacle) return [['fast path', `not in use: ${obstacle}`]]
  if (uncounted) return [['fast path', 'in use, but the kernel does not list its connections']]
  return [['fast path', formatCountedNoun(connections, 'connection')]]
}
