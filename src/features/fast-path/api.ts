/** Shows the fast path in the API. */

import type { FeatureApi } from '../../api/feature.ts'
import { readProto } from '../../api/read-proto.ts'
import type { Address } from '../../core/ip/address.ts'
import files from './proto/files.json' with { type: 'json' }
import type { FastPathInfo } from './proto/starling.ts'

export const protoDefinition = {
  descriptor: readProto(new URL('./proto/starling.proto', import.meta.url)),
  files,
}

declare module '../../ports/offers.ts' {
  interface ApisOfferedByFeatures {
    /** Counts offloaded connections. A count is undefined if the kernel does not list its connections. */
    fastPath?: {
      countAll(): Promise<number | undefined>
      countBetween(ends: Readonly<Record<'from' | 'to', Address>>): Promise<number | undefined>
    }
  }
}

export const buildStatusFields: FeatureApi['buildStatusFields'] = async ({ fastPath }, offers) => {
  if (!fastPath) return { fastPath: null }
  const count = await offers.fastPath?.countAll()
  const obstacle = fastPath.obstacle ?? ''
  const info: FastPathInfo = { connections: count ?? 0, obstacle, uncounted: count === undefined }
  return { fastPath: info }
}
