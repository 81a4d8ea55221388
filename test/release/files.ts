/** Names the files that `npm run release` has made. */

import { join } from 'node:path'
import { version } from '../../src/config/version.ts'
import { projectRoot } from '../project-root.ts'

export const releaseDirectory = join(projectRoot, 'release')
export const imageArchivePath = join(releaseDirectory, `starling-${version}.oci.tar`)
export const sbomPath = join(releaseDirectory, `starling-${version}.cdx.json`)
export const debPathFor = (architecture: string): string =>
  join(releaseDirectory, `starling_${version}_${architecture}.deb`)
export const tarballPathFor = (architecture: string): string =>
  join(releaseDirectory, `starling-${version}-linux-${architecture}.tar.gz`)
