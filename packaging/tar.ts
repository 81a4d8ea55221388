/** Implements `npm run tar`: packs dist/ and Node into the tarball for this machine, as any user. */

import { join, resolve } from 'node:path'
import { ownPlatform as platform } from './native.ts'
import { nodeFor } from './node.ts'
import { makeTarball } from './tarball.ts'

const project = join(import.meta.dirname, '..')
const destination = resolve(process.argv[2] ?? project)
const node = await nodeFor(project, platform)

console.log(await makeTarball({ project, destination, platform, node }))
