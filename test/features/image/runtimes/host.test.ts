/** Runs the cases of host.ts with the current Docker. */

import { testImageHost } from './host.ts'

await testImageHost('image-host', 'ufw')
