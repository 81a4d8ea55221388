/** Tests how benchmarks count the routes of their kernels. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { completion } from '../bench/cluster.ts'
import type { ObservedRouteChange } from '../simulations/lab/observer.ts'

test('a kernel has its route after a second one has covered a change of it', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const changes = [
    ['added', 0],
    ['added', 1],
    ['removed', 0],
    ['added', 0],
    ['removed', 1],
  ] as const
  const listeners: ((change: ObservedRouteChange) => void)[] = []
  const listen = (listener: (change: ObservedRouteChange) => void) => {
    listeners.push(listener)
    return () => undefined
  }
  const complete = completion({ listen }, { places: 1, routes: 1, protocol: 83 })
  const route = { namespaceIndex: 0, destination: '172.16.4.0/22', protocol: 83, isUnicast: true }
  for (const [at, [type, metric]] of changes.entries())
    listeners[0]?.({ ...route, type, metric, at })
  t.mock.timers.runAll()
  assert.equal(await complete, 4)
})
