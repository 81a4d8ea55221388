/** Names the files that `npm run release` has made. */

import { join } from 'node:path'
import { version } from '../../src/config/version.ts'
import { projectRoot } from '../tiers.ts'

export const release = join(projectRoot, 'release')
export const imageArchive = join(release, `starling-${version}.oci.tar`)
export const debFor = (architecture: string): string =>
  join(release, `starling_${version}_${architecture}.deb`)
export const tarballFor = (architecture: string): string =>
  join(release, `starling-${version}-linux-${architecture}.tar.gz`)
