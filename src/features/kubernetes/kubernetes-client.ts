/** Calls the API server with the Pod's service account. */

import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { Agent, request } from 'node:https'
import { pipeline, type Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { createGunzip } from 'node:zlib'
import type { ListMeta, Status } from 'kubernetes-types/meta/v1.d.ts'
import { parseObjectOrEmpty } from '../../wire/files/foreign-json.ts'
import { splitLines } from '../../wire/lines.ts'
import { parseListStream } from './list-stream.ts'

export const requestTimeoutMs = 15_000
/**
 * The timeout for a list request. It exceeds the server's own one-minute timeout, because the server sends nothing
 * until the list is ready.
 */
const listTimeoutMs = 60_000 + requestTimeoutMs

export interface KubernetesEndpoint {
  /** The address of the Service `kubernetes`. Empty outside a Pod. */
  readonly host: string
  readonly port: string | undefined
  /** The directory with `ca.crt`, `token` and `namespace`. */
  readonly serviceAccountDir: string
}

const inClusterEndpoint = (): KubernetesEndpoint => ({
  host: process.env.KUBERNETES_SERVICE_HOST ?? '',
  port: process.env.KUBERNETES_SERVICE_PORT,
  serviceAccountDir: '/var/run/secrets/kubernetes.io/serviceaccount',
})

interface WatchEvent<T> {
  readonly type: 'ADDED' | 'MODIFIED' | 'DELETED' | 'BOOKMARK'
  readonly object: T
}

export interface KubernetesWatch<T> {
  /** The watch's events. Iterating throws a KubernetesStatusError if the server sends an ERROR event. */
  readonly events: AsyncIterable<WatchEvent<T>>
  /** Closes the connection, and makes `events` throw. */
  fail(error: Error): void
}

/** The server answered with an HTTP error, or sent an ERROR event. */
export class KubernetesStatusError extends Error {
  readonly status: number
  /** The delay that the server requested with Retry-After, or 0. */
  readonly retryAfterMs: number
  /** True if the requested resource version is newer than the server's. */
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

/** A client for the Kubernetes API. Paths include the API group, as in `/api/v1/nodes`. */
export class KubernetesClient {
  readonly #endpoint: KubernetesEndpoint
  readonly #signal: AbortSignal
  /** Sequential requests reuse one connection, which is closed after being idle for `timeout`. */
  readonly #connections = new Agent({ keepAlive: true, timeout: requestTimeoutMs })

  constructor(signal: AbortSignal, endpoint = inClusterEndpoint()) {
    this.#signal = signal
    this.#endpoint = endpoint
  }

  get host(): string {
    return this.#endpoint.host
  }

  namespace(): Promise<string> {
    return this.#readServiceAccountFile('namespace')
  }

  async get<T>(path: string): Promise<T> {
    return JSON.parse(await text(bodyOf(await this.#send(path)))) as T
  }

  /**
   * Sends a strategic merge patch. If `changes` has `metadata.resourceVersion`, rejects with status 409 when the object
   * has changed.
   */
  async patch(path: string, changes: object): Promise<void> {
    await text(bodyOf(await this.#send(path, { changes })))
  }

  /** Streams a list, calling `onItem` for each item as it arrives. */
  async list<T>(path: string, onItem: (item: T) => void): Promise<ListMeta> {
    return parseListStream(bodyOf(await this.#send(path, { idleTimeoutMs: listTimeoutMs })), onItem)
  }

  /**
   * Opens a watch. It has no idle timeout, because a watch can be quiet for a long time, so the caller must limit its
   * duration.
   */
  async watch<T>(path: string): Promise<KubernetesWatch<T>> {
    const response = await this.#send(path)
    response.socket?.setTimeout(0)
    return { events: parseWatchEvents(bodyOf(response)), fail: (error) => response.destroy(error) }
  }

  #readServiceAccountFile(name: string): Promise<string> {
    return readFile(`${this.#endpoint.serviceAccountDir}/${name}`, 'utf8')
  }

  /** Sends a request. `idleTimeoutMs` is the idle timeout once the request has been sent. */
  async #send(
    path: string,
    {
      changes,
      idleTimeoutMs = requestTimeoutMs,
    }: { changes?: object; idleTimeoutMs?: number } = {},
  ): Promise<IncomingMessage> {
    // Read both files for each request, because kubelet replaces them while the Pod runs.
    const [ca, token] = await Promise.all([
      this.#readServiceAccountFile('ca.crt'),
      this.#readServiceAccountFile('token'),
    ])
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
      timeout: requestTimeoutMs,
      signal: this.#signal,
    })
    sent.on('finish', () => sent.setTimeout(idleTimeoutMs))
    sent.on('timeout', () => sent.destroy(new Error(`${this.host} does not answer`)))
    const [response] = (await once(sent.end(JSON.stringify(changes)), 'response')) as [
      IncomingMessage,
    ]
    sent.on('error', (error) => response.destroy(error))
    const { statusCode: code = 0, statusMessage, headers } = response
    if (code < 300) return response
    const status: Status = parseObjectOrEmpty(await text(bodyOf(response)))
    const message = status.message ?? `${code} ${statusMessage}`
    throw new KubernetesStatusError({ ...status, code, message }, headers['retry-after'])
  }
}

function bodyOf(response: IncomingMessage): Readable {
  const isGzipped = response.headers['content-encoding'] === 'gzip'
  // `pipeline` passes the errors of both streams to the reader, so its callback can ignore them.
  return (isGzipped ? pipeline(response, createGunzip(), () => {}) : response).setEncoding('utf8')
}

async function* parseWatchEvents<T>(body: AsyncIterable<string>): AsyncGenerator<WatchEvent<T>> {
  for await (const line of splitLines(body)) {
    const event = JSON.parse(line)
    if (event.type === 'ERROR') throw new KubernetesStatusError(event.object)
    yield event
  }
}
