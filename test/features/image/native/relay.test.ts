/** Calls the managed plugin as dockerd does, while a server in the agent's place comes and goes. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { createServer, request } from 'node:http'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { json, text } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { until } from '../../../../simulations/lab/poll.ts'
import { builtProgram } from '../../../native/programs.ts'

const relayProgram = builtProgram('starling-relay')

function setUp(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'starling-relay-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const [driver = '', agent = '', spool = ''] = [
    'plugins/starling.sock',
    'agent.sock',
    'spool',
  ].map((name) => join(directory, name))
  const received: string[] = []
  let relays = 0
  return {
    driver,
    received,
    async startRelay() {
      const own = join(directory, `${relays++}.sock`)
      const relay = spawn(relayProgram, [own, driver, agent, spool], { stdio: 'inherit' })
      t.after(() => relay.kill('SIGKILL'))
      await until('the managed plugin listens', () => existsSync(own))
      return async () => {
        relay.kill()
        await once(relay, 'exit')
      }
    },
    /** The agent cuts off the first `cuts` calls. */
    async startAgent(cuts = 0, socket = agent) {
      const server = createServer(async (call, response) => {
        received.push(`${call.url?.split('.').at(-1)} ${(await text(call)).trim()}`)
        if (received.length <= cuts) response.destroy()
        else response.writeHead(200).end('{"from":"agent"}')
      })
      t.after(() => server.close())
      await once(server.listen(socket), 'listening')
    },
    async call(method: string, body: object = {}): Promise<unknown> {
      const sent = request({ socketPath: driver, method: 'POST', path: `/${method}` })
      const [response] = await once(sent.end(`${JSON.stringify(body)}\n`), 'response')
      return json(response)
    },
  }
}

test('answers the handshake without an agent, and asks for no replay', async (t) => {
  const { startRelay, call } = setUp(t)
  await startRelay()
  assert.deepEqual(await call('Plugin.Activate'), { Implements: ['IpamDriver'] })
  assert.deepEqual(await call('IpamDriver.GetCapabilities'), { RequiresMACAddress: true })
  assert.deepEqual(await call('IpamDriver.GetDefaultAddressSpaces'), {
    LocalDefaultAddressSpace: 'starling',
    GlobalDefaultAddressSpace: 'starling',
  })
})

test('delivers stored releases once, before a held request, also after its own restart', async (t) => {
  const { startRelay, startAgent, call, received } = setUp(t)
  const stop = await startRelay()
  for (const Address of ['a', 'b'])
    assert.deepEqual(await call('IpamDriver.ReleaseAddress', { Address }), {})
  await stop()
  await startRelay()
  const held = call('IpamDriver.RequestAddress', { n: 1 })
  await call('Plugin.Activate')
  await startAgent()
  assert.deepEqual(await held, { from: 'agent' })
  await call('IpamDriver.RequestAddress', { n: 2 })
  assert.deepEqual(received, [
    'ReleaseAddress {"Address":"a"}',
    'ReleaseAddress {"Address":"b"}',
    'RequestAddress {"n":1}',
    'RequestAddress {"n":2}',
  ])
})

test('repeats a request that the agent has cut off', async (t) => {
  const { startRelay, startAgent, call, received } = setUp(t)
  await Promise.all([startRelay(), startAgent(1)])
  assert.deepEqual(await call('IpamDriver.RequestAddress', { n: 1 }), { from: 'agent' })
  assert.deepEqual(received, ['RequestAddress {"n":1}', 'RequestAddress {"n":1}'])
})

test("removes its socket when it stops, but not its successor's", async (t) => {
  const { startRelay, call, driver } = setUp(t)
  const stopOld = await startRelay()
  const stopNew = await startRelay()
  await stopOld()
  await call('Plugin.Activate')
  await stopNew()
  assert.ok(!existsSync(driver))
})

test("leaves the socket to the package's agent", async (t) => {
  const { startRelay, startAgent, call, driver } = setUp(t)
  mkdirSync(dirname(driver))
  await startAgent(0, driver)
  const stop = await startRelay()
  assert.deepEqual(await call('Plugin.Activate'), { from: 'agent' })
  await stop()
  assert.ok(existsSync(driver))
})
