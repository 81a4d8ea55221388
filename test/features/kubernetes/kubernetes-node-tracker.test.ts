/** Follows Nodes on a fake API server. Each test runs the rounds itself, and moves the clock. */

import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { gzipSync } from 'node:zlib'
import type { Pod } from 'kubernetes-types/core/v1.d.ts'
import { until } from '../../../simulations/lab/poll.ts'
import { KubernetesNodeTracker } from '../../../src/features/kubernetes/kubernetes-node-tracker.ts'
import { Reflector } from '../../../src/features/kubernetes/reflector.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'
import {
  answerWithErrorEvent,
  answerWithHttpError,
  expiredStatus,
  FakeKubernetesApi,
} from './fake-api.ts'

const status = { addresses: [{ type: 'InternalIP', address: '10.0.0.1' }] }
const marked = {
  ...status,
  conditions: [{ type: 'NetworkUnavailable', status: 'False', reason: 'StarlingIsUp' }],
}
const soon = (what: string, isSo: () => boolean) => until(what, isSo, 30_000, { pauseMs: 1 })

/** The server has the Nodes a and b, at version 12. With the usual `rng`, a watch lasts 120 s. */
async function setUp(t: TestContext, rng = () => 0) {
  const api = await FakeKubernetesApi.start(t)
  for (const name of ['a', 'b']) api.put(name, { status })
  const clock = new ManualClock()
  const seen = { problem: '', changes: 0 }
  const nodes = new KubernetesNodeTracker(api.client, {
    clock,
    rng,
    reportProblem: ({ reason }) => {
      seen.problem = reason
    },
    onChange: () => {
      seen.changes += 1
    },
  })
  let round = Promise.resolve(0)
  /** Starts a round, and waits until its watch is open. */
  const open = async () => {
    round = nodes.listAndWatch()
    await soon('a watch is open', () => clock.timerDeadlines.length > 0)
  }
  const end = (afterMs: number) => {
    clock.advance(afterMs)
    api.endWatches()
    return round
  }
  const cut = () => {
    api.cutConnections()
    return round
  }
  const rounds = async (count: number) => {
    const pauses: number[] = []
    while (pauses.length < count) pauses.push(await nodes.listAndWatch())
    return pauses
  }
  /** A lost Node has no address, and ends in a question mark. */
  const names = () =>
    nodes.hosts
      .map(({ name, addresses }) => (addresses.length > 0 ? name : `${name}?`))
      .sort()
      .join(' ')
  return { api, clock, nodes, seen, open, end, cut, rounds, names, ended: () => round }
}

describe('following Nodes', () => {
  it('lists from the cache with gzip, and renews its watch, all on one connection', async (t) => {
    const { api, open, end, names, seen } = await setUp(t)
    await open()
    assert.equal(names(), 'a b')
    api.put('c', { status })
    api.delete('a')
    api.put('b', { status, metadata: { labels: { ignored: 'yes' } } })
    api.bookmark()
    await end(120_000)
    await open()
    assert.deepEqual(api.takeRequests(), ['list 0', 'watch 12', 'watch 16'])
    assert.deepEqual(
      [names(), seen.changes, api.connectionCount, api.gzippedListCount],
      ['b c', 3, 1, 1],
    )
  })

  for (const how of ['dies', 'shuts down']) {
    it(`resumes without a list after the server ${how}`, async (t) => {
      const { api, open, end, cut, names } = await setUp(t)
      await open()
      await (how === 'dies' ? cut() : end(40_000))
      api.delete('a')
      await open()
      await end(120_000)
      assert.deepEqual(api.takeRequests(), ['list 0', 'watch 12', 'verify 12', 'watch 12'])
      assert.equal(names(), 'b')
    })
  }

  it('lists from the cache, without a pause, if the server has forgotten the version', async (t) => {
    const { api, open, cut, names } = await setUp(t)
    await open()
    await cut()
    api.delete('a')
    api.oldestWatchableVersion = 13
    api.takeRequests()
    await open()
    assert.deepEqual(api.takeRequests(), ['verify 12', 'watch 12', 'list 12', 'watch 13'])
    assert.equal(names(), 'b')
  })

  it('gives up a watch that the server should have ended', async (t) => {
    const { api, clock, open, ended } = await setUp(t)
    await open()
    clock.advance(135_000)
    await ended()
    await open()
    assert.deepEqual(api.takeRequests(), ['list 0', 'watch 12', 'verify 12', 'watch 12'])
  })

  it('follows any kind, by namespace and name', async (t) => {
    const api = await FakeKubernetesApi.start(t)
    for (const namespace of ['x', 'y']) api.put('web', { metadata: { namespace } })
    api.responseOverrides.watch = answerWithHttpError({ code: 403 })
    const kind = { plural: 'Pods', path: '/api/v1/pods', extractFields: (pod: Pod) => pod.status }
    const options = { clock: new ManualClock(), rng: () => 0, reportProblem() {}, onChange() {} }
    const pods = new Reflector(api.client, kind, options)
    await pods.listAndWatch()
    assert.deepEqual([...pods.objects.keys()], ['x/web', 'y/web'])
  })
})

describe('a server that fails', () => {
  const failures = [
    ['sends ERROR 410 after each list', answerWithErrorEvent(expiredStatus), /too old/],
    ['sends ERROR 500', answerWithErrorEvent({ code: 500, message: 'no leader' }), /no leader/],
    ['forbids the watch', answerWithHttpError({ code: 403, message: 'forbidden' }), /forbidden/],
    ['ends each watch at once', (response) => response.end(), /at once/],
    ['sends no JSON', (response) => response.end('<html>\n'), /JSON/],
  ] satisfies [string, FakeKubernetesApi['responseOverrides']['watch'], RegExp][]
  for (const [how, answer, reason] of failures) {
    it(`gets longer pauses, and is reported until it works, if it ${how}`, async (t) => {
      const { api, clock, open, rounds, seen } = await setUp(t)
      api.responseOverrides.watch = answer
      assert.deepEqual([await rounds(3), seen.problem], [[500, 1_000, 2_000], ''])
      assert.deepEqual(await rounds(4), [4_000, 8_000, 15_000, 15_000])
      const lists = api.takeRequests().filter((request) => request.startsWith('list'))
      assert.equal(lists.length, how.includes('410') ? 7 : 1)
      api.responseOverrides.watch = undefined
      await open()
      assert.match(seen.problem, reason)
      clock.advance(2_000)
      assert.equal(seen.problem, '')
    })
  }

  it('gets short pauses again only after a watch has lasted', async (t) => {
    const { clock, open, cut } = await setUp(t, () => 0.5)
    const pauses: number[] = []
    for (const ms of [5_000, 5_000, 5_000, 30_000]) {
      await open()
      clock.advance(ms)
      pauses.push(await cut())
    }
    assert.deepEqual(pauses, [750, 1_500, 3_000, 750])
  })

  it('gets the pause that it asks for, with jitter and within a limit', async (t) => {
    const { api, rounds } = await setUp(t, () => 0.5)
    api.responseOverrides.list = answerWithHttpError({ code: 429 }, { 'retry-after': '20' })
    assert.deepEqual(await rounds(1), [25_000])
    api.responseOverrides.list = answerWithHttpError({ code: 503 }, { 'retry-after': '86400' })
    assert.deepEqual(await rounds(1), [375_000])
    api.responseOverrides.list = undefined
    api.responseOverrides.watch = answerWithErrorEvent({
      code: 429,
      details: { retryAfterSeconds: 8 },
    })
    assert.deepEqual(await rounds(1), [10_000])
  })

  it('takes no Node away with a list that is cut off, or is none', async (t) => {
    const { api, rounds, names } = await setUp(t)
    api.responseOverrides.watch = answerWithErrorEvent(expiredStatus)
    await rounds(1)
    const start = '{"metadata":{"resourceVersion":"13"},"items":[{"metadata":{"name":"a"}}'
    const packed = gzipSync(`${start}]}`).subarray(0, -12)
    for (const body of [start, '{}', packed]) {
      const headers = body === packed ? { 'content-encoding': 'gzip' } : {}
      api.responseOverrides.list = (response) => response.writeHead(200, headers).end(body)
      await rounds(1)
      assert.equal(names(), 'a b')
    }
  })
})

describe('a server that is behind', () => {
  it('cannot take a Node away with a stale cache', async (t) => {
    const { api, open, end, names } = await setUp(t)
    await open()
    api.staleCache = api.etcd
    api.put('c', { status })
    await end(120_000)
    api.bookmark()
    api.oldestWatchableVersion = 14
    api.takeRequests()
    await open()
    assert.deepEqual(api.takeRequests(), ['watch 13', 'list 13', 'list etcd', 'watch 14'])
    assert.equal(names(), 'a b c')
  })

  it('is followed after a restore of etcd, and the lost Nodes do not count as deleted', async (t) => {
    const { api, open, end, names } = await setUp(t)
    await open()
    const backup = api.etcd
    for (const name of ['c', 'd', 'e']) api.put(name, { status })
    await end(40_000)
    api.restore(backup)
    api.takeRequests()
    await open()
    assert.deepEqual(api.takeRequests(), ['verify 15', 'list etcd', 'watch 12'])
    assert.equal(names(), 'a b c? d? e?')
    for (const name of ['c', 'd']) api.put(name, { status })
    api.delete('d')
    await end(120_000)
    assert.equal(names(), 'a b c e?')
  })

  it('is found out if its watch just stays silent', async (t) => {
    const { api, open, end, names } = await setUp(t)
    await open()
    api.restore({ version: 1, items: [] })
    api.put('c', { status })
    await end(120_000)
    await open()
    assert.equal(names(), 'a? b? c')
  })

  it('is listed once more later, in case a restored etcd had passed the version', async (t) => {
    const { api, clock, open, end, cut, names } = await setUp(t)
    await open()
    await cut()
    api.restore({ version: 10, items: [] })
    for (const name of ['a', 'c']) api.put(name, { status })
    await open()
    assert.equal(names(), 'a b')
    api.takeRequests()
    while (clock.now() < 7_200_000) {
      api.bookmark()
      await end(120_000)
      await open()
    }
    assert.deepEqual(
      api.takeRequests().filter((request) => !request.startsWith('watch')),
      ['list 27'],
    )
    assert.equal(names(), 'a b? c')
  })

  it('is read in pages from etcd', async (t) => {
    const { api, nodes, open } = await setUp(t)
    for (let count = 0; count < 600; count += 1) api.put(`n${count}`)
    api.responseOverrides.list = (response) => {
      api.responseOverrides.list = undefined
      answerWithHttpError(expiredStatus)(response)
    }
    await open()
    assert.deepEqual(api.takeRequests(), ['list 0', 'list etcd', 'list etcd', 'watch 612'])
    assert.deepEqual([nodes.hosts.length, api.connectionCount], [602, 1])
  })
})

describe('the mark on the own Node', () => {
  const patch = 'patch /api/v1/nodes/a/status'
  const patches = (api: FakeKubernetesApi) =>
    api.takeRequests().filter((each) => each.startsWith('patch'))

  it('is set once, also while lists and watch do not show it', async (t) => {
    const { api, nodes, rounds } = await setUp(t)
    api.responseOverrides.watch = answerWithErrorEvent(expiredStatus)
    for (const _ of [1, 2, 3]) {
      await rounds(1)
      await nodes.markNetworkReady('a', () => true)
    }
    assert.deepEqual(patches(api), [patch])
  })

  it('is set only if the agent serves and it is missing, and again after a failure', async (t) => {
    const { api, nodes, open, end } = await setUp(t)
    api.put('a', { status: marked })
    await open()
    await nodes.markNetworkReady('a', () => true)
    api.put('a', { status })
    await end(120_000)
    await nodes.markNetworkReady('a', () => false)
    assert.deepEqual(patches(api), [])
    api.responseOverrides.patch = answerWithHttpError({ code: 500 })
    await assert.rejects(nodes.markNetworkReady('a', () => true))
    api.responseOverrides.patch = undefined
    await nodes.markNetworkReady('a', () => true)
    assert.deepEqual(patches(api), [patch, patch])
  })
})
