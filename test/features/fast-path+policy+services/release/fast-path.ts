/** Tests the fast path with real agents and packets. stock-kernel.test.ts runs this in an emulated machine. */

import { test } from 'node:test'
import { run } from '../../../../simulations/lab/programs.ts'
import { withLab } from '../../../e2e/lab.ts'
import { startCluster } from '../cluster.ts'
import { testChanges } from './host-changes.ts'
import { testScope } from './scope.ts'

test('hosts with the fast path', (t) =>
  withLab('fast-path', async (lab) => {
    await run(['modprobe', 'br_netfilter'])
    const cluster = await startCluster(lab)
    await testScope(t, cluster)
    await testChanges(t, cluster)
  }))
