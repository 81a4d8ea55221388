/** Runs the supervisor with a shell script in the agent's place. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { until } from '../../../../simulations/lab/poll.ts'
import { builtProgram } from '../../../native/programs.ts'

const program = builtProgram('starling-supervisor')

function supervise(t: TestContext, script: string) {
  const cwd = mkdtempSync(join(tmpdir(), 'starling-supervisor-'))
  const child = spawn(program, ['state', 'sh', '-c', script], { cwd, stdio: 'ignore' })
  const exit = once(child, 'exit').then(([code]) => code)
  t.after(async () => {
    child.kill()
    await exit
    rmSync(cwd, { recursive: true })
  })
  const pathOf = (name: string) => join(cwd, name)
  const waitFor = (name: string, text: RegExp) =>
    until(
      `${name} matches ${text}`,
      () => existsSync(pathOf(name)) && text.test(readFileSync(pathOf(name), 'utf8')),
    )
  return { child, exit, pathOf, waitFor }
}

const running = 'trap "echo stop >> log; exit" TERM; echo start >> log; while :; do sleep .05; done'

test('restarts the agent at SIGHUP, and ends with an error code at SIGTERM', async (t) => {
  const { child, exit, waitFor } = supervise(t, running)
  await waitFor('log', /^start\n$/)
  child.kill('SIGHUP')
  await waitFor('log', /^start\nstop\nstart\n$/)
  await waitFor('state', /^1 0\n$/)
  child.kill('SIGTERM')
  assert.equal(await exit, 143)
  await waitFor('log', /^start\nstop\nstart\nstop\n$/)
})

test('counts failures and tries again, until SIGHUP resets the count', async (t) => {
  const { child, pathOf, waitFor } = supervise(t, `[ -e repaired ] || exit 2; ${running}`)
  await waitFor('state', /^0 [2-9]\n$/)
  writeFileSync(pathOf('repaired'), '')
  child.kill('SIGHUP')
  await waitFor('log', /start/)
  await waitFor('state', /^1 0\n$/)
})

test('ends with 0 once the agent has left the cluster', async (t) => {
  assert.equal(await supervise(t, 'exit 0').exit, 0)
})
