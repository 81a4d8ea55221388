/** Serves the web page: its files, its updates and searches. Read-only. */

import { existsSync, readFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { extname, join } from 'node:path'
import {
  HttpListenError,
  replyWithText,
  startHttpServer,
  type WebEndpoint,
} from '../../adapters/web/http-server.ts'
import { toPrintable } from '../../core/text/printable.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import type { WebPageExplanation } from './messages.ts'
import { toPrintableJson } from './snapshot-diff.ts'
import { UpdateFeed, type WebPageDataSource } from './update-feed.ts'

export interface WebPageOptions extends WebPageDataSource {
  readonly endpoint: WebEndpoint
  explain(subject: string): Promise<WebPageExplanation>
  /** Called with unexpected errors, which do not stop the agent. */
  onError(thrown: unknown): void
  /** The directory with the page's static files. Defaults to the build's output directory. */
  readonly directory?: string
}

/**
 * Serves the status page. Rejects with an HttpListenError if the server cannot listen or the page has not been built.
 */
export async function serveWebPage(options: WebPageOptions): Promise<ClosableListener> {
  const files = readWebPageAssets(options.directory)
  const feed = new UpdateFeed(options)
  const explain = createExplainHandler(options)
  const answer = async ({ pathname, searchParams }: URL, response: ServerResponse) => {
    if (pathname === '/api/updates')
      sendJson(response, 200, feed.read(searchParams.get('since') ?? ''))
    else if (pathname === '/api/explain') await explain(searchParams.get('of') ?? '', response)
    else replyWithText(response, 404, 'Not found.')
  }
  const listener = await startHttpServer(options.endpoint, '--ui-listen', (request, response) => {
    for (const [name, value] of Object.entries(securityHeaders)) response.setHeader(name, value)
    response.setTimeout(stalledAfterMs, () => response.destroy())
    const url = new URL(`http://page${request.url ?? '/'}`)
    const file = files.get(url.pathname)
    if (file) sendFile(request, response, file)
    // The other site could not read the response, but the request would still consume resources.
    else if (url.pathname.startsWith('/api/') && isCrossSiteRequest(request))
      sendProblem(response, 403, 'Only the page itself may request this.')
    else
      answer(url, response).catch((thrown) => {
        options.onError(thrown)
        sendProblem(response, 500, 'The agent could not answer.')
      })
  })
  return { close: () => listener.close().finally(() => feed.close()) }
}

/** A browser that reads nothing for this long loses its connection. */
const stalledAfterMs = 30_000

/**
 * Security headers. They allow only same-origin resources, forbid inline code, and use Trusted Types to prevent HTML
 * injection.
 */
const securityHeaders: Readonly<Record<string, string>> = {
  'content-security-policy': [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self'",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ].join('; '),
  'cross-origin-opener-policy': 'same-origin',
}

function isCrossSiteRequest({ headers }: IncomingMessage): boolean {
  const site = headers['sec-fetch-site']
  // Allow requests that have no Sec-Fetch-Site header. Only browsers send it, so clients such as curl would otherwise
  // be rejected.
  return site !== undefined && site !== 'same-origin' && site !== 'none'
}

function sendFile(request: IncomingMessage, response: ServerResponse, file: WebPageAsset): void {
  const acceptsGzip = /(^|[, ])gzip\b/.test(String(request.headers['accept-encoding'] ?? ''))
  const body = acceptsGzip ? file.gzip : file.uncompressed
  response.writeHead(200, {
    'content-type': file.type,
    'content-length': body.length,
    vary: 'accept-encoding',
    ...(acceptsGzip ? { 'content-encoding': 'gzip' } : {}),
  })
  response.end(request.method === 'HEAD' ? undefined : body)
}

/** Searches take turns, because each starts a process. */
function createExplainHandler({
  explain,
}: WebPageOptions): (subject: string, response: ServerResponse) => Promise<void> {
  const queue = new SerialQueue()
  let pending = 0
  return async (subject, response) => {
    if (pending >= pendingSearchesMax)
      return sendProblem(response, 503, 'Too many requests at once: try again.')
    const search = async () => {
      if (!response.destroyed)
        sendJson(response, 200, [toPrintableJson(await explain(toPrintable(subject)))])
    }
    pending += 1
    await queue.run(search).finally(() => {
      pending -= 1
    })
  }
}

const pendingSearchesMax = 8

const sendProblem = (response: ServerResponse, status: number, problem: string): void =>
  sendJson(response, status, [toPrintableJson({ problem })])

function sendJson(response: ServerResponse, status: number, parts: (string | Buffer)[]): void {
  response.writeHead(status, { 'content-type': 'application/json; charset=utf-8' })
  for (const part of parts) response.write(part)
  response.end()
}

export interface WebPageAsset {
  readonly type: string
  readonly uncompressed: Buffer
  readonly gzip: Buffer
}

/**
 * Reads the page's static files, keyed by URL path. Throws a HttpListenError if `npm run build` has not created them.
 */
export function readWebPageAssets(
  directory: string = builtPageDir,
): ReadonlyMap<string, WebPageAsset> {
  if (!existsSync(directory)) {
    throw new HttpListenError(
      `the page is not built: there is no ${directory}`,
      'run npm run build',
    )
  }
  return new Map(
    Object.entries(pageFiles).map(([path, [name, type]]) => {
      const file = join(directory, name)
      return [path, { type, uncompressed: readFileSync(file), gzip: readFileSync(`${file}.gz`) }]
    }),
  )
}

const pageFiles = {
  '/': ['index.html', 'text/html; charset=utf-8'],
  '/page.js': ['page.js', 'text/javascript; charset=utf-8'],
  '/style.css': ['style.css', 'text/css; charset=utf-8'],
  '/icon.svg': ['icon.svg', 'image/svg+xml'],
} as const

/**
 * The directory of the built page. The relative path depends on whether this code runs from its TypeScript source or
 * from `dist`.
 */
const builtPageDir = join(
  import.meta.dirname,
  extname(import.meta.filename) === '.ts' ? '../../../dist/page' : 'page',
)
