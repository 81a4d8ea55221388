/** Tests an agent whose log nobody reads: its pipe stays open, and is full before the agent starts. */

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { constants, openSync, writeSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { executable } from '../../simulations/lab/host.ts'
import { routeDestinations, subnetOf, waitForConvergence, withLab } from './lab.ts'

/** The program then runs with the same Node as this test. */
const PATH = `${dirname(process.execPath)}:${process.env.PATH}`

test('an agent whose log nobody reads routes, answers and ends like any other', () =>
  withLab('unread', async (lab) => {
    const host = await lab.addHost()
    const other = await lab.addHost()
    await mkdir(host.directory, { recursive: true })
    const { pipe } = await fullPipe(join(host.directory, 'log'))
    const words = ['--name', host.name, '--state-dir', join(host.directory, 'state')]
    const agent = spawn(
      'ip',
      [
        ...['netns', 'exec', host.namespace, executable, 'agent', '--admit-anyone', ...words],
        ...['--socket', host.socket, '--seed', other.address, '--log-level', 'trace'],
      ],
      { env: { ...process.env, PATH }, stdio: ['ignore', 'ignore', pipe] },
    )
    await other.startAgent(['--seed', host.address])
    await other.waitForNote('claim-confirmed')
    await waitForConvergence(host, other)
    assert.deepEqual(await routeDestinations(other), [await subnetOf(host)])
    agent.kill('SIGTERM')
    const [, signal] = await once(agent, 'exit')
    assert.equal(signal, 'SIGTERM')
  }))

async function fullPipe(path: string): Promise<{ pipe: number }> {
  await promisify(execFile)('mkfifo', [path])
  // Opens both ends, so that the pipe stays open.
  const pipe = openSync(path, constants.O_RDWR)
  const end = openSync(path, constants.O_WRONLY | constants.O_NONBLOCK)
  try {
    for (;;) writeSync(end, 'x')
  } catch {
    return { pipe }
  }
}
