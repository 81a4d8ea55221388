/** Runs the cases of host.ts with Docker 20.10. */

import { testImageHost } from './host.ts'

await testImageHost('image-old-docker', 'Docker 20.10')
