/** A child process for tests. It starts a kernel adapter, prints "started", and runs until it is killed. */

import { makeKernel } from './host.ts'

await makeKernel().start(() => undefined)
process.stdout.write('started\n')
