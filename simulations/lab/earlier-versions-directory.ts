/** Where the builds of earlier versions lie. */

import { homedir } from 'node:os'
import { join } from 'node:path'

/** Outside the repository, because `npm ci` empties node_modules, and Node would find today's packages from in there. */
export const earlierVersionsDirectory = join(
  process.env.XDG_CACHE_HOME || join(homedir(), '.cache'),
  'starling/versions',
)
