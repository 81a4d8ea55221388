/** Probes a process that listens but never accepts, with a real kernel's backlog. */

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { describe, type TestContext, test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { rerunInNamespace } from '../netlink/in-namespace.ts'
import { startTestNode, testKeyPair } from './test-nodes.ts'

/** Returns a function that probes the stopped process. Its backlog holds two connections. */
async function hanging(t: TestContext, port: number) {
  const listen = `net.createServer((socket) => socket.on('error', () => {}).resume())
    .listen({ host: '127.0.0.1', port: ${port}, backlog: 1 }, console.log)`
  const agent = spawn(process.execPath, ['-e', listen], { stdio: ['ignore', 'pipe', 'inherit'] })
  t.after(() => agent.kill('SIGKILL'))
  await once(agent.stdout, 'data')
  agent.kill('SIGSTOP')
  const watcher = await startTestNode(t, testKeyPair(0), { port: port + 100 })
  const probe = async (): Promise<string> => {
    const count = watcher.eventsOfType('peer-probed').length
    watcher.transport.probe(testKeyPair(1).id, [`/ip4/127.0.0.1/tcp/${port}`])
    return (await watcher.waitForEvent('peer-probed', () => true, count + 1)).answer.type
  }
  for (let count = 0; count < 3; count += 1) assert.equal(await probe(), 'hung')
  const turns = (type: string) =>
    until(`the answer is ${type}`, async () => (await probe()) === type, 30_000, { pauseMs: 200 })
  return { agent, turns }
}

const connectionsTo = (port: number): string =>
  execFileSync('ss', ['-Htn', 'state', 'fin-wait-2', `dport = ${port}`], { encoding: 'utf8' })

if (await rerunInNamespace(import.meta.url)) {
  execFileSync('ip', ['link', 'set', 'lo', 'up'])
  describe('a host whose agent hangs is never silent', { concurrency: true }, () => {
    test('until it is cut off', async (t) => {
      const { turns } = await hanging(t, 7001)
      execFileSync('nft', [
        'table inet cut { chain in { type filter hook input priority 0; tcp dport 7001 drop; }; }',
      ])
      await turns('silent')
    })

    test('and refuses once the agent is killed', async (t) => {
      const { agent, turns } = await hanging(t, 7002)
      agent.kill('SIGKILL')
      await turns('refused')
    })

    test('and is dialled again once the agent runs', async (t) => {
      const { agent } = await hanging(t, 7003)
      assert.notEqual(connectionsTo(7003), '')
      agent.kill('SIGCONT')
      await until('the sentinel is gone', () => connectionsTo(7003) === '', 20_000)
    })
  })
}
