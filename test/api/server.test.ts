/** Tests the API's socket: who may use it, and what happens to a file at its path. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, beforeEach, describe, test } from 'node:test'
import { connectApi } from '../../src/api/client.ts'
import { readOnlySocketPath, serveApi } from '../../src/api/server.ts'
import { SocketError } from '../../src/api/socket.ts'
import { defaultNoteFormatter } from '../../src/messages/catalogue.ts'
import type { AgentControl } from '../../src/ports/agent-control.ts'
import type { ClosableListener } from '../../src/ports/listener.ts'
import {
  failingPeerRpc,
  fakeHostInspector,
  healthyView,
  realClock,
  stubFindMissingPrivileges,
} from '../cli/fake-agent.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-server-'))
after(() => rmSync(directory, { recursive: true }))

const agentControl: AgentControl = {
  view: healthyView,
  command: async () => ({ ok: true, message: 'done' }),
  watch: () => () => {},
}

let socket = ''
let sockets = 0
beforeEach(() => {
  sockets += 1
  socket = join(directory, `${sockets}`, 'starling.sock')
})

const serve = (
  groups: { readonly socketGroup?: string; readonly readOnlySocketGroup?: string } = {},
): Promise<ClosableListener> =>
  serveApi({
    ...groups,
    socket,
    peerRpc: failingPeerRpc,
    readKeyring: () => 'this agent has no key file',
    inspector: fakeHostInspector,
    listMissingPrivileges: stubFindMissingPrivileges,
    settings: [],
    features: [],
    offers: {},
    describe: defaultNoteFormatter,
    recentNotes: () => [],
    agentControl,
    clock: realClock,
  })

const refusal = (code: SocketError['code'], message: RegExp) => (thrown: unknown) =>
  thrown instanceof SocketError && thrown.code === code && message.test(thrown.message)

describe('the socket', () => {
  test('is for its owner and group alone, in a new directory', async () => {
    const before = process.umask(0o000)
    try {
      const server = await serve()
      assert.equal(statSync(socket).mode & 0o777, 0o660)
      assert.equal(statSync(join(socket, '..')).mode & 0o777, 0o755)
      assert.equal(process.umask(), 0o000, 'the mask is left as it was')
      await server.close()
    } finally {
      process.umask(before)
    }
  })

  test('belongs to the configured group, and a second one to the group that may read', async () => {
    const server = await serve({ socketGroup: '4242', readOnlySocketGroup: '4343' })
    const reading = readOnlySocketPath(socket)
    assert.equal(reading, join(socket, '..', 'starling-read.sock'))
    for (const [path, group] of [
      [socket, 4242],
      [reading, 4343],
    ] as const) {
      const { gid, mode } = statSync(path)
      assert.deepEqual([gid, mode & 0o777], [group, 0o660])
    }
    await server.close()
    assert.equal(existsSync(reading), false)
  })

  test('for readers answers questions and refuses changes', async () => {
    const server = await serve({ readOnlySocketGroup: '4343' })
    const api = await connectApi(readOnlySocketPath(socket))
    try {
      await api.call('Status', { wait: false, timeoutMs: 0 }, 5_000)
      await api.call('Claims', {}, 5_000)
      await assert.rejects(api.call('Purge', {}, 5_000), /is read-only/)
      await assert.rejects(api.call('Evict', { node: 'x' }, 5_000), /is read-only/)
      await assert.rejects(
        api.call('ReleaseLease', { id: 'x', address: '' }, 5_000),
        /is read-only/,
      )
    } finally {
      api.close()
      await server.close()
    }
  })

  test('is refused if the host does not have its group', async () => {
    await assert.rejects(
      serve({ socketGroup: 'nobody-at-all' }),
      refusal('socket-unusable', /no group nobody-at-all.*groupadd/),
    )
  })

  test('belongs to one agent: a second one is told which one, and what to do', async () => {
    const server = await serve()
    await assert.rejects(
      serve(),
      refusal('already-running', /another agent already runs on .*sock/),
    )
    // The refused server must not have removed the socket.
    const client = await connectApi(socket)
    assert.equal((await client.call('Status', { wait: false, timeoutMs: 0 }, 5_000)).name, 'a')
    client.close()
    await server.close()
  })

  test('left behind by a killed agent is replaced', async () => {
    const code = `require('net').createServer().listen(process.argv[1], () => console.log('up'))`
    await serve().then((server) => server.close())
    const child = spawn(process.execPath, ['-e', code, socket])
    await once(child.stdout, 'data')
    child.kill('SIGKILL')
    await once(child, 'exit')
    assert.ok(existsSync(socket))
    const server = await serve()
    const client = await connectApi(socket)
    assert.equal((await client.call('Status', { wait: false, timeoutMs: 0 }, 5_000)).name, 'a')
    client.close()
    await server.close()
  })

  test('never replaces a file that is not a socket', async () => {
    await serve().then((server) => server.close())
    writeFileSync(socket, 'precious')
    await assert.rejects(serve(), refusal('not-a-socket', /is not a socket/))
    assert.equal(readFileSync(socket, 'utf8'), 'precious')
  })

  test('fails with an error that names it if it cannot be created', async () => {
    writeFileSync(join(directory, 'file'), '')
    socket = join(directory, 'file', 'starling.sock')
    await assert.rejects(
      serve(),
      refusal('socket-unusable', /file\/starling\.sock \(E.*: set --socket/),
    )
  })

  test('disappears on close, along with its listeners', async () => {
    const server = await serve()
    const client = await connectApi(socket)
    const { promise: watching, resolve: started } = Promise.withResolvers<void>()
    const ended = client.watch(new AbortController().signal, started, () => {})
    await watching
    await Promise.all([server.close(), assert.rejects(ended, /ended/)])
    client.close()
    assert.ok(!existsSync(socket))
  })
})
