/** Tests what `starling status --cluster` prints at the cluster's limit on surveys. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startFakeAgent } from './fake-agent.ts'
import { runCliProcess } from './run.ts'

test('answers from an earlier survey come with their age, and a refusal with its cause', async (t) => {
  const agent = await startFakeAgent()
  t.after(() => agent.stop())
  const run = () => runCliProcess(['status', '--cluster'], { STARLING_SOCKET: agent.socket })
  agent.resultFor = () => ({ ok: true, message: '', health: [] })
  assert.doesNotMatch((await run()).out, /s old/)
  agent.resultFor = () => ({ ok: true, message: '', health: [], ageMs: 6_200 })
  assert.match((await run()).out, /These answers are 7 s old/)
  agent.resultFor = () => ({ ok: false, code: 'busy', message: 'too many surveys' })
  const { code, err } = await run()
  assert.match(err, /too many surveys/)
  assert.equal(code, 1)
})
