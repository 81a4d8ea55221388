/** Shows the shared labels in the status. */

import type { FeatureApi } from '../../api/feature.ts'
import { readProto } from '../../api/read-proto.ts'
import files from './proto/files.json' with { type: 'json' }
import type { SharedLabelsInfo } from './proto/starling.ts'

export const protoDefinition = {
  descriptor: readProto(new URL('./proto/starling.proto', import.meta.url)),
  files,
}

export const buildStatusFields: FeatureApi['buildStatusFields'] = ({ labels }) => {
  if (!labels) return { sharedLabels: null }
  const { prefixes, containers, isComplete, nodesNotSharing } = labels
  const sharedLabels: SharedLabelsInfo = {
    prefixes,
    containers: containers.length,
    complete: isComplete,
    nodesNotSharing,
  }
  return { sharedLabels }
}
