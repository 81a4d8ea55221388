/** The list of all features. This is the only file outside the feature folders that imports them. */

import { cniFeature } from './cni/feature.ts'
import { composeFeature } from './compose/feature.ts'
import { discoveryFeature } from './discovery/feature.ts'
import { dockerFeature } from './docker/feature.ts'
import { fastPathFeature } from './fast-path/feature.ts'
import type { Feature } from './feature.ts'
import { imageFeature } from './image/feature.ts'
import { kubernetesFeature } from './kubernetes/feature.ts'
import { labelsFeature } from './labels/feature.ts'
import { metricsFeature } from './metrics/feature.ts'
import { namesFeature } from './names/feature.ts'
import { pageFeature } from './page/feature.ts'
import { podmanFeature } from './podman/feature.ts'
import { policyFeature } from './policy/feature.ts'
import { servicesFeature } from './services/feature.ts'
import { stellarFeature } from './stellar/feature.ts'

/**
 * Features start in this order, so each comes after the features that it uses:
 * - `docker` and `cni` use `policy`.
 * - `names` uses `services` and `docker`.
 * - `compose` and `labels` use `docker`.
 * - `cni` uses `names`.
 *
 * The order is also a priority. If the record that this node gossips reaches its size limit, the fields of the last
 * features are dropped first.
 */
export const features: readonly Feature[] = [
  policyFeature,
  servicesFeature,
  dockerFeature,
  namesFeature,
  composeFeature,
  labelsFeature,
  podmanFeature,
  cniFeature,
  kubernetesFeature,
  stellarFeature,
  discoveryFeature,
  fastPathFeature,
  metricsFeature,
  pageFeature,
  imageFeature,
]
