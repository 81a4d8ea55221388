/** Implements `npm run --silent man`: prints the man page. */

import { guardStandardOutput } from '../src/cli/standard-output.ts'
import { manual } from './manual.ts'

guardStandardOutput([])
process.stdout.write(await manual(new Date()))
