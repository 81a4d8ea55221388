/** Implements `npm run deb`: packs dist/ and Node into a Debian package, for each platform with a compiler here. */

import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { makeDeb } from './debian.ts'
import { platforms } from './native.ts'
import { nodeFor } from './node.ts'

const project = join(import.meta.dirname, '..')
const destination = resolve(process.argv[2] ?? project)

const compiled = platforms.filter(({ name }) => existsSync(join(project, 'dist/native', name)))
for (const { name: platform } of compiled)
  console.log(
    await makeDeb({ project, destination, platform, node: await nodeFor(project, platform) }),
  )
for (const { architecture, packages } of platforms.filter((each) => !compiled.includes(each)))
  console.error(`deb: the package for ${architecture} needs apt-get install ${packages.join(' ')}`)
if (compiled.length === 0) process.exitCode = 1
