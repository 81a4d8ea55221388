/** The list of all features. This is the only file outside the feature folders that imports them. */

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
 * Features start in this order, so each comes after the features that it uses:
 * - `docker` and `cni` use `policy`.
 * - `names` uses `services` and `docker`.
 * - `cni` uses `names`.
 *
 * The order is also a priority. If the record that this node gossips reaches its size limit, the fields of the last
 * features are dropped first.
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
