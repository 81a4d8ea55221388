/** Tests how `status` and `explain` show the number of offloaded connections. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { traceFlow } from '../../../src/features/fast-path/agent.ts'
import { buildStatusFields } from '../../../src/features/fast-path/api.ts'
import { statusRows } from '../../../src/features/fast-path/cli/commands.ts'
import type { StatusResponse } from '../../../src/wire/proto/starling.ts'
import { healthyView } from '../../cli/fake-agent.ts'

const cases = [
  [2, '2 connections', /carries 2 connections/],
  [0, '0 connections', /carries no connection/],
  [undefined, 'in use, but the kernel does not list its connections', /may carry/],
] as const

for (const [count, inStatus, inExplain] of cases) {
  test(`a count of ${count} is shown as "${inStatus}"`, async () => {
    const view = { ...healthyView(), fastPath: { obstacle: undefined } }
    const offers = { fastPath: { countAll: async () => count, countBetween: async () => count } }
    const status = (await buildStatusFields(view, offers)) as StatusResponse
    assert.deepEqual(statusRows(status), [['fast path', inStatus]])
    const steps = await traceFlow({} as Parameters<typeof traceFlow>[0], view, offers)
    assert.match(JSON.stringify(steps), inExplain)
  })
}
