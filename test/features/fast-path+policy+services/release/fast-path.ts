/** Tests the fast path with real agents and packets. stock-kernel.test.ts runs this in an emulated machine. */

import { test } from 'node:test'
import { run } from '../../../../simulations/lab/programs.ts'
import { withLab } from '../../../e2e/lab.ts'
import { startCluster } from './cluster.ts'
import { testChanges } from './host-changes.ts'
import { testPods } from './pods.ts'
import { testScope } from './scope.ts'
import { testPromises } from './security.ts'

test('hosts with the fast path', (t) =>
  withLab('fast-path', async (lab) => {
    await run(['modprobe', 'br_netfilter'])
    const cluster = await startCluster(lab)
    await testScope(t, cluster)
    await testChanges(t, cluster)
    await testPromises(t, cluster)
    for (const host of lab.hosts) await host.stopAgent('SIGKILL')
    await testPods(t, lab)
  }))
