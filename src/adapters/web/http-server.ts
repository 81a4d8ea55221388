/** A read-only HTTP server for browsers and scrapers. It validates the Host header and limits connections. */

import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type RequestListener, type Server, type ServerResponse } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import { isIP, type Socket } from 'node:net'
import { CodedError, errorMessageOf } from '../../ports/errors.ts'
import { type ClosableListener, describeListenError } from '../../ports/listener.ts'
import { decodeText } from '../../wire/files/text.ts'

export interface WebEndpoint {
  readonly host: string
  readonly port: number
  /** The names to accept in the Host header. `localhost` and IP addresses are always accepted. */
  readonly names: readonly string[]
  readonly tls: WebTlsConfig | undefined
}

export interface WebTlsConfig {
  readonly certificate: string
  readonly key: string
  /** The CA that must have signed each client's certificate. If undefined, clients need no certificate. */
  readonly clientCa: string | undefined
}

export class HttpListenError extends CodedError<'listener-unusable'> {
  constructor(problem: string, fix: string) {
    super('listener-unusable', `${problem}: ${fix}`)
  }
}

/**
 * Starts the server, which passes only GET and HEAD requests to `handleRequest`. `flag` is the setting to mention in
 * errors. Rejects with a HttpListenError if it cannot listen.
 */
export async function startHttpServer(
  { host, port, names, tls }: WebEndpoint,
  flag: '--metrics-listen' | '--ui-listen',
  handleRequest: RequestListener,
): Promise<ClosableListener> {
  const server = tls ? tlsServer(tls, flag) : createServer({ maxHeaderSize: maxHeaderBytes })
  server.maxConnections = maxConnections
  server.headersTimeout = requestTimeoutMs
  server.requestTimeout = requestTimeoutMs
  const connections = new Set<Socket>()
  server.on('connection', (connection: Socket) => {
    connections.add(connection)
    connection.once('close', () => connections.delete(connection))
  })
  server.on('request', (request, response) => {
    for (const [name, value] of Object.entries(securityHeaders)) response.setHeader(name, value)
    if (!isAllowedHostHeader(request.headers.host ?? '', names))
      return replyWithText(
        response,
        421,
        'This agent does not answer to that host name (see webName).',
      )
    if (request.method !== 'GET' && request.method !== 'HEAD')
      return replyWithText(response, 405, 'Only GET and HEAD are answered.')
    try {
      handleRequest(request, response)
    } catch {
      // Reply with a generic message that reveals nothing about the error or the request.
      if (!response.headersSent) response.writeHead(500, plainTextHeaders)
      response.end('The agent could not answer.\n')
    }
  })
  await once(server.listen({ host, port }), 'listening').catch((thrown) => {
    throw new HttpListenError(...describeListenError(thrown, { host, port }, flag))
  })
  // Once the server is listening, errors affect only single clients and can be ignored.
  server.on('error', () => {})
  return {
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve())
        for (const connection of connections) connection.destroy()
      }),
  }
}

/** Answers with one line of text. */
export function replyWithText(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, plainTextHeaders).end(`${text}\n`)
}

const plainTextHeaders = { 'content-type': 'text/plain; charset=utf-8' }

/** The default security headers. Pages that need more permissions override them. */
const securityHeaders: Readonly<Record<string, string>> = {
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'none'; frame-ancestors 'none'",
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
}

/**
 * Validates the Host header to prevent DNS rebinding. In that attack, a malicious page points its own domain at this
 * host in order to read the responses. IP addresses cannot be rebound, so they are always accepted.
 */
function isAllowedHostHeader(host: string, names: readonly string[]): boolean {
  const name = (/^(.*?)(?::[0-9]{1,5})?$/.exec(host)?.[1] ?? '').toLowerCase()
  return (
    isIP(name.replace(/^\[(.*)\]$/, '$1')) !== 0 ||
    name === 'localhost' ||
    names.some((own) => own.toLowerCase() === name)
  )
}

function tlsServer({ certificate, key, clientCa }: WebTlsConfig, flag: string): Server {
  const files = { cert: readPemFile(certificate), key: readPemFile(key) }
  const clients = clientCa
    ? { ca: readPemFile(clientCa), requestCert: true, rejectUnauthorized: true }
    : {}
  try {
    return createTlsServer({ ...files, ...clients, maxHeaderSize: maxHeaderBytes })
  } catch (thrown) {
    throw new HttpListenError(
      `the certificate for ${flag} cannot be used (${errorMessageOf(thrown)})`,
      'check --web-cert-file, --web-key-file and --web-client-ca-file: they must be PEM',
    )
  }
}

function readPemFile(file: string): Buffer {
  try {
    return Buffer.from(decodeText(readFileSync(file)))
  } catch (thrown) {
    throw new HttpListenError(
      `cannot read ${file} (${errorMessageOf(thrown)})`,
      'name a PEM file that the agent can read',
    )
  }
}

const maxConnections = 64
const maxHeaderBytes = 8_192
const requestTimeoutMs = 10_000
