/** Tests the socket's answers, and their timing on a clock that only the test moves. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdir, mkdtemp, rm, stat } from 'node:fs/promises'
import { createServer, get, type IncomingMessage, request } from 'node:http'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { json } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import type { ListedContainer } from '../../../src/features/labels/core/directory.ts'
import { isForTraefik } from '../../../src/features/labels/core/traefik-constraints.ts'
import { DockerApi } from '../../../src/features/labels/docker-api.ts'
import { idOf } from '../../../src/features/labels/docker-format.ts'
import { listenInDirectory } from '../../../src/features/labels/socket.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { parseAddressOrThrow, testNode } from '../../core/fixtures.ts'

const containerOf = (name: string, more: Partial<ListedContainer> = {}): ListedContainer => ({
  node: testNode(1).id,
  nodeName: 'h1',
  addresses: [parseAddressOrThrow('10.48.0.2')],
  name,
  labels: [['traefik.enable', 'true']],
  ports: [],
  ...more,
})
const web = containerOf('web', { project: 'shop', health: 'healthy', ports: ['80/tcp'] })
const db = containerOf('db-1', { labels: [['traefik.enable', 'false']] })

async function serve(t: TestContext, mayAnswer = true) {
  const root = await mkdtemp(join(tmpdir(), 'starling-labels-'))
  const directory = join(root, 'shared/labels')
  const socketPath = join(directory, 'docker.sock')
  const labels = {
    containers: [web, db],
    mayAnswer,
    isBesideTraefik: () => false,
    constrainedKeys: [],
    mayTraefikServe: isForTraefik,
  }
  const clock = new FakeClock()
  const api = new DockerApi(labels, clock)
  const server = createServer((...args) => api.handleRequest(...args))
  // Docker makes this directory for a container that mounts the socket's path before the agent runs.
  await mkdir(socketPath, { recursive: true })
  await listenInDirectory(server, directory, undefined)
  t.after(() => {
    server.close().closeAllConnections()
    return rm(root, { recursive: true })
  })
  const call = async (path: string, method = 'GET'): Promise<[number | undefined, unknown]> => {
    const [response]: IncomingMessage[] = await once(
      request({ socketPath, path, method }).end(),
      'response',
    )
    return [response?.statusCode, response && (await json(response))]
  }
  const list = async (filters: object = {}): Promise<string> => {
    const [status, body] = await call(
      `/v1.24/containers/json?filters=${encodeURIComponent(JSON.stringify(filters))}`,
    )
    return Array.isArray(body) ? body.flatMap(({ Names }) => Names).join(' ') : `${status}`
  }
  const subscribe = async () => {
    const [response] = await once(get({ socketPath, path: '/events' }), 'response')
    const lines = createInterface(response)
      .on('error', () => {})
      [Symbol.asyncIterator]()
    return async (): Promise<string> => {
      const { Action, Actor } = JSON.parse((await lines.next()).value ?? '')
      return `${Action} ${Actor.Attributes.name}`
    }
  }
  const change = (...containers: ListedContainer[]): void => {
    labels.containers = containers
    api.handleChange()
  }
  return { api, server, directory, labels, clock, call, list, subscribe, change }
}

test("any user can use a mount of the directory, but not the host's path", async (t) => {
  const { directory } = await serve(t)
  const modes = await Promise.all(
    ['..', '.', 'docker.sock'].map((each) => stat(join(directory, each))),
  )
  assert.deepEqual(
    modes.map(({ mode }) => mode & 0o777),
    [0o700, 0o755, 0o666],
  )
})

test('nothing can be changed, and nothing else read', async (t) => {
  const { call } = await serve(t)
  for (const method of ['POST', 'PUT', 'DELETE'])
    assert.equal((await call('/containers/web/json', method))[0], 405)
  for (const path of [
    '/containers/web/logs',
    '/containers/web/archive',
    '/images/json',
    '/info',
    '/containers/x/json',
    '//',
  ])
    assert.equal((await call(path))[0], 404, path)
  assert.deepEqual(
    await call('/v1.52/containers/web/json'),
    await call(`/containers/${idOf(web).slice(0, 12)}/json`),
  )
})

test('equal containers of two hosts have different ids', () => {
  assert.notEqual(idOf(web), idOf({ ...web, node: testNode(2).id }))
})

for (const [filters, expected] of [
  [{ label: { 'traefik.enable': true } }, '/web /db-1'],
  [{ label: ['traefik.enable=true'] }, '/web'],
  [{ label: ['traefik.enable', 'com.docker.compose.project=shop'] }, '/web'],
  [{ label: ['constructor'] }, ''],
  [{ name: ['^/db', 'x'] }, '/db-1'],
  [{ name: ['^.*eb.*$|-2$'] }, '/web'],
  [{ name: ['(a+)+b'] }, '400'],
  [{ status: ['exited'] }, ''],
  [{ status: ['running'], health: ['none'], network: ['starling'] }, '/db-1'],
  [{ expose: ['80'] }, '/web'],
  [{ volume: ['data'] }, '400'],
] as const)
  test(`the filters ${JSON.stringify(filters)} give ${expected || 'nothing'}`, async (t) => {
    assert.equal(await (await serve(t)).list(filters), expected)
  })

test('a request waits for the complete list', async (t) => {
  const { server, labels, list, change } = await serve(t, false)
  change(web)
  const answer = list()
  await once(server, 'request')
  change(db)
  labels.mayAnswer = true
  change(web, db)
  assert.equal(await answer, '/web /db-1')
})

test('a stream begins with an event, and changes that come together share one', async (t) => {
  const { clock, subscribe, change } = await serve(t)
  const next = await subscribe()
  assert.equal(await next(), 'start ')
  for (const containers of [[web], [], [containerOf('new')]]) change(...containers)
  await clock.advance(25)
  change()
  await clock.advance(25)
  assert.deepEqual([await next(), await next()], ['start new', 'die new'])
})

test('a client can inspect all that it was listed, and a stop waits for that', async (t) => {
  const { api, clock, call, list, change } = await serve(t)
  await list()
  change()
  await list()
  let isDrained = false
  void api.drain().then(() => {
    isDrained = true
  })
  for (const container of [web, db]) {
    await clock.advance(900)
    assert.equal(isDrained, false)
    assert.equal(await list(), '503')
    assert.equal((await call(`/containers/${idOf(container)}/json`))[0], 200)
  }
  await clock.advance(25)
  assert.equal(isDrained, true)
})

test('a client that pipelines its requests is disconnected', async (t) => {
  const { directory, list } = await serve(t)
  const client = connect(join(directory, 'docker.sock')).on('error', () => {})
  client.write('GET /events HTTP/1.1\r\nHost: docker\r\n\r\n'.repeat(100))
  await new Promise((resolve) => client.resume().on('close', resolve))
  assert.equal(await list(), '/web /db-1')
})

test('a client that reads nothing holds only a piece of its list', async (t) => {
  const { server, directory, change, list } = await serve(t)
  const labels = [['traefik.x', 'x'.repeat(4_000)]] as const
  change(...Array.from({ length: 2_000 }, (_, at) => containerOf(`c${at}`, { labels })))
  const client = connect(join(directory, 'docker.sock'))
  t.after(() => client.destroy())
  client.write('GET /containers/json?filters={"name":["c1"]} HTTP/1.1\r\nHost: x\r\n\r\n')
  const [, response] = await once(server, 'request')
  assert.equal((await list()).split(' ').length, 2_000)
  assert.ok(
    response.writableLength < 200_000 && !response.writableEnded,
    `${response.writableLength}`,
  )
})
