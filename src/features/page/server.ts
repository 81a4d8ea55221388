/** Serves the web page: its files, its event stream and searches. Read-only. */

import { existsSync, readFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { extname, join } from 'node:path'
import {
  HttpListenError,
  replyWithText,
  startHttpServer,
  type WebEndpoint,
} from '../../adapters/web/http-server.ts'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import { type Prefix, parsePrefix } from '../../core/ip/prefix.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { viewersMax } from './connected-viewers.ts'
import { toPrintableJson } from './snapshot-diff.ts'
import { type WebPageDataSource, WebPageEventStream } from './web-page-event-stream.ts'

export interface WebPageOptions extends WebPageDataSource {
  readonly endpoint: WebEndpoint
  readonly explainAddress: (address: Address) => Promise<object>
  readonly explainPrefix: (prefix: Prefix) => object
  readonly health: () => Promise<object>
  /** The directory with the page's static files. Defaults to the build's output directory. */
  readonly directory?: string
}

/**
 * Serves the status page. Rejects with an HttpListenError if the server cannot listen or the page has not been built.
 */
export async function serveWebPage(options: WebPageOptions): Promise<ClosableListener> {
  const files = readWebPageAssets(options.directory)
  const stream = new WebPageEventStream(options)
  const explain = createExplainHandler(options)
  const health = createHealthHandler(options)
  try {
    const listener = await startHttpServer(options.endpoint, '--ui-listen', (request, response) => {
      for (const [name, value] of Object.entries(securityHeaders)) response.setHeader(name, value)
      const { pathname, searchParams } = new URL(`http://page${request.url ?? '/'}`)
      const file = files.get(pathname)
      if (file) sendFile(request, response, file)
      else if (!pathname.startsWith('/api/')) replyWithText(response, 404, 'Not found.')
      // Reject cross-site requests. The other site could not read the response, but the request would still consume
      // resources.
      else if (isCrossSiteRequest(request))
        sendJson(response, 403, { problem: 'Only the page itself may request this.' })
      else if (pathname === '/api/watch') serveEventStream(stream, request, response)
      else if (pathname === '/api/health') void health(response)
      else if (pathname === '/api/explain') void explain(searchParams.get('of') ?? '', response)
      else replyWithText(response, 404, 'Not found.')
    })
    return {
      close: () => {
        stream.close()
        return listener.close()
      },
    }
  } catch (thrown) {
    stream.close()
    throw thrown
  }
}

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

function serveEventStream(
  stream: WebPageEventStream,
  request: IncomingMessage,
  response: ServerResponse,
): void {
  response.writeHead(200, { 'content-type': 'text/event-stream; charset=utf-8' })
  if (request.method === 'HEAD') response.end()
  else if (stream.isFull)
    response.end(`event: refused\ndata: ${toPrintableJson({ problem: tooManyViewersMessage })}\n\n`)
  else stream.addViewer(response)
}

const tooManyViewersMessage = `${viewersMax} viewers are already connected: close one of them.`

/**
 * How long a cluster health result is cached and shared among viewers. Checking the health is expensive, because it
 * contacts every host.
 */
const healthCacheMs = 5_000

function createHealthHandler({
  health,
  clock,
}: WebPageOptions): (response: ServerResponse) => Promise<void> {
  let last: { readonly at: number; readonly result: Promise<object> } | undefined
  return async (response) => {
    if (!last || clock.now() - last.at >= healthCacheMs)
      last = { at: clock.now(), result: health() }
    await last.result.then(
      (result) => sendJson(response, 200, result),
      () => sendJson(response, 503, { problem: 'The agent could not answer.' }),
    )
  }
}

function createExplainHandler({
  explainAddress,
  explainPrefix,
  onError,
}: WebPageOptions): (of: string, response: ServerResponse) => Promise<void> {
  let pending = 0
  return async (of, response) => {
    const address = parseAddress(of)
    const prefix = address ? undefined : parsePrefix(of)
    // Respond with status 200, because a typo in the search is not a failure.
    if (!address && !prefix) return sendJson(response, 200, { problem: invalidSearchMessage })
    if (pending >= maxConcurrentSearches)
      return sendJson(response, 503, { problem: tooManyRequestsMessage })
    pending += 1
    try {
      const explained = address ? await explainAddress(address) : prefix && explainPrefix(prefix)
      sendJson(response, 200, explained ?? {})
    } catch (thrown) {
      onError(thrown)
      sendJson(response, 500, { problem: 'The agent could not answer.' })
    } finally {
      pending -= 1
    }
  }
}

const invalidSearchMessage =
  'This is not an address, a prefix or a known node. A prefix is written with zero host bits: 172.16.4.0/22.'
const tooManyRequestsMessage = 'Too many requests at once: try again.'
/**
 * The maximum number of concurrent searches from the web page. A search can be slow, because it may have to query
 * another node.
 */
const maxConcurrentSearches = 8

function sendJson(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { 'content-type': 'application/json; charset=utf-8' })
  response.end(toPrintableJson(body))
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
