/** The list of features. No other file outside a feature imports one. */

import { cni } from './cni/feature.ts'
import { discovery } from './discovery/feature.ts'
import { docker } from './docker/feature.ts'
import type { Feature } from './feature.ts'
import { kubernetes } from './kubernetes/feature.ts'
import { metrics } from './metrics/feature.ts'
import { names } from './names/feature.ts'
import { page } from './page/feature.ts'
import { podman } from './podman/feature.ts'
import { policy } from './policy/feature.ts'
import { services } from './services/feature.ts'
import { stellar } from './stellar/feature.ts'

/**
 * They start in this order: Docker and CNI ask policy, names asks services and Docker, and CNI asks names. A full record
 * drops the fields of the last ones first.
 */
export const features: readonly Feature[] = [
  policy,
  services,
  docker,
  names,
  podman,
  cni,
  kubernetes,
  stellar,
  discovery,
  metrics,
  page,
]
