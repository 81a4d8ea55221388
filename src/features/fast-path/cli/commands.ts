/** Adds the fast path to `starling status`. */

import type { FeatureCommands } from '../../../cli/feature.ts'
import { formatCountedNoun } from '../../../core/text/format-list.ts'

export const statusRows: Required<FeatureCommands>['statusRows'] = ({ fastPath }) => {
  if (!fastPath) return []
  const { connections, obstacle } = fastPath
  const text = obstacle ? `not in use: ${obstacle}` : formatCountedNoun(connections, 'connection')
  return [['fast path', text]]
}
