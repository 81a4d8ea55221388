/** Tests the page over HTTP: its files, their security headers, and who gets which answer. */

import assert from 'node:assert/strict'
import { get, type IncomingHttpHeaders, type IncomingMessage } from 'node:http'
import { after, before, describe, test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { explainPrefix } from '../../../src/api/explain-node.ts'
import { viewersMax } from '../../../src/features/page/connected-viewers.ts'
import { serveWebPage, type WebPageOptions } from '../../../src/features/page/server.ts'
import { createSnapshotBuilder } from '../../../src/features/page/snapshot.ts'
import type { ClosableListener } from '../../../src/ports/listener.ts'
import { findFreePort } from '../../adapters/free-port.ts'
import { messageCatalogue } from '../../all-features.ts'
import { makeClusterView } from '../../cli/cluster-view.ts'
import { realClock } from '../../cli/fake-agent.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'

let port = 0
let page: ClosableListener
const view = makeClusterView({ nodes: 3 })
const failures: unknown[] = []

before(async () => {
  port = await findFreePort()
  page = await serveWebPage(optionsAt(port))
})
after(() => page.close())

let surveys = 0

const optionsAt = (at: number): WebPageOptions => ({
  endpoint: { host: '127.0.0.1', port: at, names: [], tls: undefined },
  createSnapshotter: () => () =>
    createSnapshotBuilder(messageCatalogue.describe)(view, { links: new Map(), inabilities: [] }),
  formatEvent: ({ note: { code } }) => ({ code }),
  recent: () => [],
  health: async () => ({ surveys: ++surveys }),
  watch: () => () => undefined,
  explainPrefix: (prefix) => explainPrefix(view, prefix, new Map()),
  explainAddress: async ({ text }) => {
    if (text === '10.0.0.13') throw new Error('secret')
    return { address: text, state: 'free' }
  },
  clock: realClock,
  wallMs: Date.now,
  onError: (thrown) => failures.push(thrown),
})

describe('the files', () => {
  for (const [path, type] of [
    ['/', 'text/html'],
    ['/page.js', 'text/javascript'],
    ['/style.css', 'text/css'],
    ['/icon.svg', 'image/svg+xml'],
  ] as const) {
    test(`${path} arrives unchanged, and compressed if accepted`, async () => {
      const [plain, packed] = await Promise.all([
        ask(path),
        ask(path, { 'accept-encoding': 'br, gzip' }),
      ])
      assert.equal(plain.status, 200)
      assert.ok(plain.headers['content-type']?.startsWith(type))
      assert.equal(plain.headers['content-encoding'], undefined)
      assert.equal(packed.headers['content-encoding'], 'gzip')
      assert.deepEqual(gunzipSync(packed.body), plain.body)
    })
  }

  test('let browsers load and run nothing inline or from elsewhere', async () => {
    const { headers, body } = await ask('/')
    const policy = String(headers['content-security-policy'])
    assert.match(policy, /^default-src 'none'; script-src 'self'; style-src 'self'/)
    assert.doesNotMatch(policy, /unsafe|\*|https?:|data:/)
    assert.doesNotMatch(String(body), /<script>|<style>|style=|https?:|\son[a-z]+=/)
  })

  test('are small', async () => {
    const sizes = await Promise.all(
      ['/', '/page.js', '/style.css'].map(async (path) => {
        const { body } = await ask(path, { 'accept-encoding': 'gzip' })
        return body.length
      }),
    )
    const total = sizes.reduce((sum, size) => sum + size, 0)
    assert.ok(total < 30_000, `${total} bytes`)
  })

  test('that do not exist are not found', async () => {
    for (const path of ['/x', '/api/x', '/../package.json', '/%2e%2e/package.json']) {
      const { status, body } = await ask(path)
      assert.deepEqual([status, String(body)], [404, 'Not found.\n'], path)
    }
  })
})

test('all viewers share a survey of the hosts for five seconds', async () => {
  const at = await findFreePort()
  const clock = new ManualClock()
  const own = await serveWebPage({ ...optionsAt(at), clock })
  const survey = async () => (await fetch(`http://127.0.0.1:${at}/api/health`)).json()
  try {
    const first = await survey()
    clock.advance(4_999)
    assert.deepEqual(await survey(), first)
    clock.advance(1)
    assert.notDeepEqual(await survey(), first)
  } finally {
    await own.close()
  }
})

describe('a question', () => {
  const explain = async (of: string, headers = {}) => {
    const { status, body } = await ask(`/api/explain?of=${encodeURIComponent(of)}`, headers)
    return { status, answer: JSON.parse(String(body)) as Record<string, unknown> }
  }

  test('about an address is answered in the same way as by `explain`', async () => {
    assert.deepEqual(await explain('172.16.4.9'), {
      status: 200,
      answer: { address: '172.16.4.9', state: 'free' },
    })
  })

  test('about a prefix is answered from the board', async () => {
    const { answer } = await explain('172.16.4.0/22')
    assert.equal((answer.claims as { name: string }[])[0]?.name, 'node-1')
  })

  test('that is not understood is not repeated', async () => {
    const { status, answer } = await explain('<img src=x>')
    assert.equal(status, 200)
    assert.match(String(answer.problem), /^This is not an address/)
    assert.doesNotMatch(String(answer.problem), /img/)
  })

  test('that fails says only that', async () => {
    const { status, answer } = await explain('10.0.0.13')
    assert.deepEqual([status, answer], [500, { problem: 'The agent could not answer.' }])
    assert.match(String(failures.pop()), /secret/)
  })

  test("from another site's page is refused", async () => {
    for (const site of ['cross-site', 'same-site']) {
      assert.equal((await explain('172.16.4.9', { 'sec-fetch-site': site })).status, 403)
      assert.equal((await ask('/api/watch', { 'sec-fetch-site': site })).status, 403)
    }
    assert.equal((await explain('172.16.4.9', { 'sec-fetch-site': 'same-origin' })).status, 200)
  })
})

describe('the stream', () => {
  test('sends everything, and refuses with a reason if there are too many', async () => {
    const streams = await Promise.all(Array.from({ length: viewersMax }, () => open('/api/watch')))
    const [first] = streams
    assert.ok(first)
    assert.equal(first.headers['content-type'], 'text/event-stream; charset=utf-8')
    await seen(first, /event: snapshot\ndata: .*"172\.16\.4\.0\/22".*\n\n/)
    const refused = await ask('/api/watch')
    assert.match(String(refused.body), /^event: refused\ndata: .*8 viewers/)
    for (const stream of streams) stream.destroy()
  })

  test('drops a viewer that reads nothing, and others continue', async (t) => {
    const at = await findFreePort()
    const clock = new ManualClock()
    let text = ''
    const own = await serveWebPage({
      ...optionsAt(at),
      createSnapshotter: () => () => ({ head: { text }, lists: {} }),
      clock,
    })
    t.after(() => own.close())
    const stuck = await open('/api/watch', {}, at)
    const gone = new Promise((resolve) => stuck.once('error', resolve))
    const other = await open('/api/watch', {}, at)
    let got = ''
    other.on('data', (chunk) => {
      got = `${got}${chunk}`.slice(-100)
    })
    // This is more than the kernel's buffers hold.
    for (let count = 1; count < 30; count += 1) {
      text = `${'x'.repeat(2_000_000)} ${count}.`
      clock.advance(1_000)
      while (!got.includes(` ${count}.`)) {
        assert.ok(!other.destroyed, 'nobody else is dropped')
        await new Promise(setImmediate)
      }
    }
    stuck.resume()
    await gone
    assert.equal(other.destroyed, false)
  })
})

test('ends on close', async () => {
  const at = await findFreePort()
  const own = await serveWebPage(optionsAt(at))
  const stream = await open('/api/watch', {}, at)
  const ended = new Promise((resolve) => stream.once('close', resolve))
  stream.resume()
  stream.on('error', () => undefined)
  await own.close()
  await ended
})

test('a missing page says how to build it', async () => {
  const options = { ...optionsAt(await findFreePort()), directory: '/nowhere' }
  await assert.rejects(serveWebPage(options), /there is no \/nowhere: run npm run build/)
})

async function seen(stream: IncomingMessage, wanted: RegExp): Promise<void> {
  let text = ''
  for await (const chunk of stream.iterator({ destroyOnReturn: false })) {
    text += String(chunk)
    if (wanted.test(text)) return
  }
  assert.fail(`never seen: ${wanted}`)
}

interface Answer {
  readonly status: number | undefined
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
}

async function ask(path: string, headers: Record<string, string> = {}): Promise<Answer> {
  const response = await open(path, headers)
  const parts: Buffer[] = []
  for await (const part of response) parts.push(part as Buffer)
  return { status: response.statusCode, headers: response.headers, body: Buffer.concat(parts) }
}

function open(path: string, headers = {}, at = port): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    get({ host: '127.0.0.1', port: at, path, headers, agent: false }, resolve).on('error', reject)
  })
}
