/** Implements `npm run --silent manifest`: prints the package.json for dist/. */

import { join } from 'node:path'
import { guardStandardOutput } from '../src/cli/standard-output.ts'
import { printed, shippedManifest } from './manifest.ts'

guardStandardOutput([])
process.stdout.write(printed(await shippedManifest(join(import.meta.dirname, '..'))))
