/** Calls the API server with the Pod's service account. */

import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { Agent, request } from 'node:https'
import { pipeline, type Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { createGunzip } from 'node:zlib'
import type { ListMeta, Status } from 'kubernetes-types/meta/v1.d.ts'
import { objectIn } from '../../wire/files/foreign-json.ts'
import { linesIn } from '../../wire/lines.ts'
import { readList } from './read-list.ts'

export const answerMs = 15_000
/**
 * The server is silent while it assembles a list, and gives up by itself after a minute. client-go leaves that limit to
 * the server, so this one only finds a server that has died.
 */
const listMs = 60_000 + answerMs

export interface Endpoint {
  /** The address of the Service `kubernetes`. Empty outside a Pod. */
  readonly host: string
  readonly port: string | undefined
  /** The directory with `ca.crt`, `token` and `namespace`. */
  readonly account: string
}

const inPod = (): Endpoint => ({
  host: process.env.KUBERNETES_SERVICE_HOST ?? '',
  port: process.env.KUBERNETES_SERVICE_PORT,
  account: '/var/run/secrets/kubernetes.io/serviceaccount',
})

interface WatchEvent<T> {
  readonly type: 'ADDED' | 'MODIFIED' | 'DELETED' | 'BOOKMARK'
  readonly object: T
}

export interface Watch<T> {
  /** Throws a StatusError for an ERROR event. */
  readonly events: AsyncIterable<WatchEvent<T>>
  /** Closes the connection, and makes `events` throw. */
  fail(error: Error): void
}

/** The server answered with an HTTP error, or sent an ERROR event. */
export class StatusError extends Error {
  readonly status: number
  /** The pause that the server asks for, or 0. */
  readonly retryAfterMs: number
  /** The server has not reached the resource version that was asked for. */
  readonly isVersionTooLarge: boolean

  constructor({ code = 0, message = `status ${code}`, details }: Status, retryAfter?: string) {
    super(message)
    this.status = code
    this.retryAfterMs = 1_000 * (Number(retryAfter) || details?.retryAfterSeconds || 0)
    this.isVersionTooLarge = (details?.causes ?? []).some(
      ({ reason }) => reason === 'ResourceVersionTooLarge',
    )
  }
}

/** Paths begin with the API group, as in `/api/v1/nodes`. */
export class ApiServer {
  readonly #endpoint: Endpoint
  readonly #signal: AbortSignal
  /** Requests share a connection unless they overlap. An idle one is closed after `timeout`. */
  readonly #connections = new Agent({ keepAlive: true, timeout: answerMs })

  constructor(signal: AbortSignal, endpoint = inPod()) {
    this.#signal = signal
    this.#endpoint = endpoint
  }

  get host(): string {
    return this.#endpoint.host
  }

  namespace(): Promise<string> {
    return this.#read('namespace')
  }

  async get<T>(path: string): Promise<T> {
    return JSON.parse(await text(bodyOf(await this.#send(path)))) as T
  }

  /** With `metadata.resourceVersion`, it rejects with status 409 if the object has changed. */
  async patch(path: string, changes: object): Promise<void> {
    await text(bodyOf(await this.#send(path, { changes })))
  }

  /** Passes on each item as it arrives. */
  async list<T>(path: string, take: (item: T) => void): Promise<ListMeta> {
    return readList(bodyOf(await this.#send(path, { silenceMs: listMs })), take)
  }

  /** A watch may be silent for long, so the caller sets its time limit. */
  async watch<T>(path: string): Promise<Watch<T>> {
    const response = await this.#send(path)
    response.socket?.setTimeout(0)
    return { events: eventsIn(bodyOf(response)), fail: (error) => response.destroy(error) }
  }

  #read(name: string): Promise<string> {
    return readFile(`${this.#endpoint.account}/${name}`, 'utf8')
  }

  /** `silenceMs` applies once the connection is established. */
  async #send(
    path: string,
    { changes, silenceMs = answerMs }: { changes?: object; silenceMs?: number } = {},
  ): Promise<IncomingMessage> {
    // kubelet replaces both files while the Pod runs.
    const [ca, token] = await Promise.all([this.#read('ca.crt'), this.#read('token')])
    const sent = request({
      host: this.host,
      port: this.#endpoint.port,
      path,
      method: changes ? 'PATCH' : 'GET',
      headers: {
        authorization: `Bearer ${token}`,
        'accept-encoding': 'gzip',
        'content-type': 'application/strategic-merge-patch+json',
        'user-agent': 'starling',
      },
      ca,
      agent: this.#connections,
      timeout: answerMs,
      signal: this.#signal,
    })
    sent.on('finish', () => sent.setTimeout(silenceMs))
    sent.on('timeout', () => sent.destroy(new Error(`${this.host} does not answer`)))
    const [response] = (await once(sent.end(JSON.stringify(changes)), 'response')) as [
      IncomingMessage,
    ]
    sent.on('error', (error) => response.destroy(error))
    const { statusCode: code = 0, statusMessage, headers } = response
    if (code < 300) return response
    const status: Status = objectIn(await text(bodyOf(response)))
    const message = status.message ?? `${code} ${statusMessage}`
    throw new StatusError({ ...status, code, message }, headers['retry-after'])
  }
}

function bodyOf(response: IncomingMessage): Readable {
  const isPacked = response.headers['content-encoding'] === 'gzip'
  // The reader of the last stream gets the errors of both.
  return (isPacked ? pipeline(response, createGunzip(), () => {}) : response).setEncoding('utf8')
}

async function* eventsIn<T>(body: AsyncIterable<string>): AsyncGenerator<WatchEvent<T>> {
  for await (const line of linesIn(body)) {
    const event = JSON.parse(line)
    if (event.type === 'ERROR') throw new StatusError(event.object)
    yield event
  }
}
