/**
 * Listens on the socket of the Docker IPAM plugin (JSON over HTTP). If the socket cannot be opened, reports the
 * failure and retries.
 */

import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { keepListening, listenOnSocket, withGracefulClose } from '../../api/socket.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { readBody } from './docker-client.ts'
import {
  createIpamDriverHandlers,
  type IpamDriverDeps,
  IpamDriverError,
  type IpamDriverHandler,
  parseBody,
} from './driver.ts'

/** Starts the IPAM plugin's server, and resolves after the first attempt to listen. */
export async function serveDockerIpamPlugin(
  options: Omit<IpamDriverDeps, 'closing'> & {
    readonly socket: string
    readonly reportProblem: (report: ProblemReport) => void
  },
): Promise<ClosableListener> {
  const { socket, clock, reportProblem } = options
  const closing = new AbortController()
  const handlers = createIpamDriverHandlers({ ...options, closing: closing.signal })
  const report = { code: 'door-shut', subject: 'Docker' } as const
  const server = createServer(
    // Disconnects clients that send nothing.
    { requestTimeout: requestMsMax, headersTimeout: requestMsMax, maxHeaderSize: 16_384 },
    (request, response) => void handleRequest(handlers, request, response),
  )
  // Never close idle connections: dockerd reuses them, and cannot retry a request that races with the close.
  server.keepAliveTimeout = 0
  server.maxConnections = connectionsMax
  const { close } = withGracefulClose(server, clock)
  const opening = keepListening(server, {
    path: socket,
    clock,
    listen: () => listenOnSocket(server, socket, '--docker-plugin'),
    report(thrown) {
      const active = thrown !== undefined
      reportProblem({ ...report, reason: active ? errorMessageOf(thrown) : '', active })
    },
  })
  await opening.firstRun
  return {
    close: async () => {
      closing.abort()
      await opening.stop()
      await close()
    },
  }
}

const connectionsMax = 64
const requestMsMax = 10_000
const bodyBytesMax = 65_536
const contentType = 'application/vnd.docker.plugins.v1.1+json'

async function handleRequest(
  calls: ReadonlyMap<string, IpamDriverHandler>,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  // Ignore errors from a broken connection, which affects only this call.
  response.on('error', () => {})
  try {
    const call = calls.get((request.url ?? '').slice(1))
    if (!call) return sendJson(response, 404, { Err: `there is no call ${request.url}` })
    // Do not destroy the request if it is too long, so that the client still receives the error.
    const text = await readBody(request.iterator({ destroyOnReturn: false }), bodyBytesMax)
    if (text === undefined)
      throw new IpamDriverError(`the request has more than ${bodyBytesMax} bytes`)
    sendJson(response, 200, await call(parseBody(text)))
  } catch (thrown) {
    sendJson(response, 500, { Err: `starling: ${formatError(thrown)}` })
    request.resume()
  }
}

function sendJson(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { 'content-type': contentType }).end(JSON.stringify(body))
}

const formatError = (thrown: unknown): string =>
  thrown instanceof IpamDriverError ? thrown.message : `internal error: ${errorMessageOf(thrown)}`
