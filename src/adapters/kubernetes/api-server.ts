/** Calls the API server with the Pod's service account. */

import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { request } from 'node:https'
import { text } from 'node:stream/consumers'
import { parseJson } from '../../config/files/json.ts'

const account = '/var/run/secrets/kubernetes.io/serviceaccount'
const answerMs = 15_000
/** The server ends a watch after this time, so a longer silence means a dead connection. */
const watchSeconds = 120

interface WatchEvent<T> {
  readonly type: 'ADDED' | 'MODIFIED' | 'DELETED' | 'BOOKMARK'
  readonly object: T
}

/** The server answered with an HTTP error. */
export class StatusError extends Error {
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

export class ApiServer {
  /** The address of the Service `kubernetes`. Empty outside a Pod. */
  readonly host: string = process.env.KUBERNETES_SERVICE_HOST ?? ''
  readonly #signal: AbortSignal

  constructor(signal: AbortSignal) {
    this.#signal = signal
  }

  namespace(): Promise<string> {
    return readFile(`${account}/namespace`, 'utf8')
  }

  async get<T>(path: string): Promise<T> {
    return JSON.parse(await text(await this.#send(path, answerMs))) as T
  }

  /** With `metadata.resourceVersion`, it rejects with status 409 if the object has changed. */
  async patch(path: string, changes: object): Promise<void> {
    await text(await this.#send(path, answerMs, changes))
  }

  /** Returns the events after `version`, until the server ends the watch. */
  async watch<T>(path: string, version: string): Promise<AsyncIterable<WatchEvent<T>>> {
    const query = `watch=1&allowWatchBookmarks=1&timeoutSeconds=${watchSeconds}&resourceVersion=${version}`
    return eventsIn(await this.#send(`${path}?${query}`, watchSeconds * 1_000 + answerMs))
  }

  async #send(path: string, silenceMs: number, changes?: object): Promise<IncomingMessage> {
    // kubelet replaces both files while the Pod runs.
    const [ca, token] = await Promise.all(
      ['ca.crt', 'token'].map((name) => readFile(`${account}/${name}`, 'utf8')),
    )
    const sent = request({
      host: this.host,
      port: process.env.KUBERNETES_SERVICE_PORT,
      path: `/api/v1/${path}`,
      method: changes ? 'PATCH' : 'GET',
      headers: {
        authorization: `Bearer ${token}`,
        'content-type': 'application/strategic-merge-patch+json',
        'user-agent': 'starling',
      },
      ca,
      agent: false,
      timeout: answerMs,
      signal: this.#signal,
    })
    sent.on('timeout', () => sent.destroy(new Error(`${this.host} does not answer`)))
    const [response] = (await once(sent.end(JSON.stringify(changes)), 'response')) as [
      IncomingMessage,
    ]
    sent.setTimeout(silenceMs).on('error', (error) => response.destroy(error))
    const { statusCode = 0, statusMessage } = response
    if (statusCode < 300) return response
    const parsed = parseJson(await text(response))
    const told = 'value' in parsed ? (parsed.value as { message?: string } | null) : undefined
    throw new StatusError(statusCode, told?.message ?? `${statusCode} ${statusMessage}`)
  }
}

async function* eventsIn<T>(response: IncomingMessage): AsyncGenerator<WatchEvent<T>> {
  let rest = ''
  for await (const chunk of response.setEncoding('utf8')) {
    const lines = `${rest}${chunk}`.split('\n')
    rest = lines.pop() ?? ''
    for (const line of lines) {
      const event = JSON.parse(line)
      if (event.type === 'ERROR') throw new StatusError(event.object.code, event.object.message)
      yield event
    }
  }
}
