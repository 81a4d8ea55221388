/** Tests the page over HTTP: its files, their security headers, and who gets which answer. */

import assert from 'node:assert/strict'
import { get, type IncomingHttpHeaders, type IncomingMessage } from 'node:http'
import { after, before, describe, test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { serveWebPage, type WebPageOptions } from '../../../src/features/page/server.ts'
import { createSnapshotBuilder } from '../../../src/features/page/snapshot.ts'
import type { ClosableListener } from '../../../src/ports/listener.ts'
import { findFreePort } from '../../adapters/free-port.ts'
import { messageCatalogue } from '../../all-features.ts'
import { makeClusterView } from '../../cli/cluster-view.ts'
import { realClock } from '../../cli/fake-agent.ts'

let port = 0
let page: ClosableListener
const view = makeClusterView({ nodes: 3 })
const failures: unknown[] = []

before(async () => {
  port = await findFreePort()
  page = await serveWebPage(optionsAt(port))
})
after(() => page.close())

const optionsAt = (at: number): WebPageOptions => ({
  endpoint: { host: '127.0.0.1', port: at, names: [], tls: undefined },
  createSnapshotter: () => () =>
    createSnapshotBuilder(messageCatalogue.describe)(view, { links: new Map(), inabilities: [] }),
  formatEvent: ({ note: { code } }) => ({ code }),
  recent: () => [],
  health: async () => ({ well: true }),
  watch: () => () => undefined,
  explain: async (subject) => {
    if (subject === '10.0.0.13') throw new Error('secret')
    return { rows: [['subject', subject]] }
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

describe('a question', () => {
  const explain = async (of: string, headers = {}) => {
    const { status, body } = await ask(`/api/explain?of=${encodeURIComponent(of)}`, headers)
    return { status, answer: JSON.parse(String(body)) as Record<string, unknown> }
  }

  test('reaches the command without control characters', async () => {
    assert.deepEqual(await explain('a\0b'), { status: 200, answer: { rows: [['subject', 'a?b']] } })
  })

  test('that fails says only that', async () => {
    const { status, answer } = await explain('10.0.0.13')
    assert.deepEqual([status, answer], [500, { problem: 'The agent could not answer.' }])
    assert.match(String(failures.pop()), /secret/)
  })

  test("from another site's page is refused", async () => {
    for (const site of ['cross-site', 'same-site']) {
      assert.equal((await explain('172.16.4.9', { 'sec-fetch-site': site })).status, 403)
      assert.equal((await ask('/api/updates', { 'sec-fetch-site': site })).status, 403)
    }
    assert.equal((await explain('172.16.4.9', { 'sec-fetch-site': 'same-origin' })).status, 200)
  })
})

test('any number of viewers get the whole state', async () => {
  for (const { body } of await Promise.all(Array.from({ length: 20 }, () => ask('/api/updates'))))
    assert.match(JSON.stringify(JSON.parse(String(body)).updates), /"172\.16\.4\.0\/22"/)
})

test('a missing page says how to build it', async () => {
  const options = { ...optionsAt(await findFreePort()), directory: '/nowhere' }
  await assert.rejects(serveWebPage(options), /there is no \/nowhere: run npm run build/)
})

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

function open(path: string, headers = {}): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    get({ host: '127.0.0.1', port, path, headers, agent: false }, resolve).on('error', reject)
  })
}
