/** A fake Kubernetes API server for one resource kind, served over HTTPS on loopback. */

import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { gzipSync } from 'node:zlib'
import type { Node } from 'kubernetes-types/core/v1.d.ts'
import type { Status } from 'kubernetes-types/meta/v1.d.ts'
import { loopbackCertificate } from '../../../simulations/lab/certificate.ts'
import { KubernetesClient } from '../../../src/features/kubernetes/api-server.ts'

type Verb = 'list' | 'verify' | 'watch' | 'patch'
type Answer = (response: ServerResponse) => void

interface State {
  readonly version: number
  readonly items: readonly Node[]
}

const certificate = loopbackCertificate()

export const expiredStatus: Status = { code: 410, message: 'too old resource version' }
const tooLarge: Status = {
  code: 504,
  message: 'Too large resource version',
  details: { causes: [{ reason: 'ResourceVersionTooLarge' }], retryAfterSeconds: 1 },
}

export const errorResponse =
  (status: Status, headers = {}): Answer =>
  (response) =>
    response.writeHead(status.code ?? 500, headers).end(JSON.stringify(status))

export const answerWithErrorEvent =
  (status: Status): Answer =>
  (response) =>
    response.end(`${JSON.stringify({ type: 'ERROR', object: status })}\n`)

export class FakeKubernetesApi {
  client!: KubernetesClient
  /** The directory of the service account. */
  account!: string
  etcd: State = { version: 10, items: [] }
  /**
   * If set, simulates a stale watch cache: list requests that accept cached data return this state instead of `etcd`.
   */
  cache: State | undefined
  /** The oldest resource version that can still be watched. Older watches fail with 410. */
  oldest = 0
  /** Overrides for the normal responses, by verb. */
  readonly answers: { [Key in Verb]?: Answer | undefined } = {}
  connections = 0
  packedLists = 0
  #requests: string[] = []
  readonly #history: { readonly version: number; readonly line: string }[] = []
  readonly #watches = new Map<ServerResponse, number>()
  readonly #server = createServer(certificate, (request, response) =>
    this.#answer(request.resume(), response),
  ).on('secureConnection', () => {
    this.connections += 1
  })

  static async start(t: TestContext): Promise<FakeKubernetesApi> {
    const api = new FakeKubernetesApi()
    const account = await mkdtemp(join(tmpdir(), 'starling-account-'))
    await writeFile(join(account, 'ca.crt'), certificate.cert)
    await writeFile(join(account, 'token'), 'secret')
    api.account = account
    api.#server.keepAliveTimeout = 0
    await once(api.#server.listen(0, '127.0.0.1'), 'listening')
    const { port } = api.#server.address() as AddressInfo
    const stop = new AbortController()
    api.client = new KubernetesClient(stop.signal, { host: '127.0.0.1', port: `${port}`, account })
    t.after(async () => {
      stop.abort()
      api.#server.close().closeAllConnections()
      await rm(account, { recursive: true })
    })
    return api
  }

  /** Returns the requests received since the last call, each as its verb and resource version. */
  requests(): string[] {
    return this.#requests.splice(0)
  }

  put(name: string, { metadata, ...rest }: Node = {}): void {
    this.#change('MODIFIED', { ...rest, metadata: { ...metadata, name } })
  }

  delete(name: string): void {
    this.#change('DELETED', { metadata: { name } })
  }

  bookmark(): void {
    this.#change('BOOKMARK', {})
  }

  restore(backup: State): void {
    this.etcd = backup
    this.#history.length = 0
  }

  endWatches(): void {
    for (const response of this.#watches.keys()) response.end()
    this.#watches.clear()
  }

  cutConnections(): void {
    this.#server.closeAllConnections()
    this.#watches.clear()
  }

  #change(type: string, { metadata = {}, ...rest }: Node): void {
    const version = this.etcd.version + 1
    const object = { ...rest, metadata: { ...metadata, resourceVersion: `${version}` } }
    const others = this.etcd.items.filter(
      (each) =>
        each.metadata?.name !== metadata.name || each.metadata?.namespace !== metadata.namespace,
    )
    this.etcd = { version, items: type === 'MODIFIED' ? [...others, object] : others }
    const line = `${JSON.stringify({ type, object })}\n`
    this.#history.push({ version, line })
    for (const [response, from] of this.#watches) if (version > from) response.write(line)
  }

  #answer({ url, method, headers }: IncomingMessage, response: ServerResponse): void {
    const query = new URLSearchParams(url?.split('?')[1])
    const version = query.get('resourceVersion')
    const read = query.has('watch') ? 'watch' : query.has('fieldSelector') ? 'verify' : 'list'
    const verb = method === 'PATCH' ? 'patch' : read
    this.#requests.push(`${verb} ${verb === 'patch' ? url : (version ?? 'etcd')}`)
    const answer =
      headers.authorization === 'Bearer secret' ? this.answers[verb] : errorResponse({ code: 401 })
    if (answer) answer(response)
    else if (verb === 'patch') response.end('{}')
    else if (verb === 'watch') this.#watch(Number(version), response)
    else this.#list(query, headers['accept-encoding'] === 'gzip', response)
  }

  /**
   * Serves a watch request by streaming the changes after resource version `from`. Like the real API server, it
   * accepts a version that it has not reached yet.
   */
  #watch(from: number, response: ServerResponse): void {
    if (from < this.oldest) {
      answerWithErrorEvent(expiredStatus)(response)
      return
    }
    response.flushHeaders()
    for (const { version, line } of this.#history) if (version > from) response.write(line)
    this.#watches.set(response, from)
  }

  #list(query: URLSearchParams, mayPack: boolean, response: ServerResponse): void {
    const wanted = query.get('resourceVersion')
    const { version, items } = wanted === null ? this.etcd : (this.cache ?? this.etcd)
    if (Number(wanted) > version) {
      errorResponse(tooLarge)(response)
      return
    }
    const from = Number(query.get('continue'))
    const to = from + Number(query.get('limit') ?? items.length)
    const metadata = { resourceVersion: `${version}`, continue: to < items.length ? `${to}` : '' }
    const page = query.has('fieldSelector') ? [] : items.slice(from, to)
    const text = JSON.stringify({ metadata, items: page })
    const isPacked = mayPack && page.length > 0
    if (isPacked) this.packedLists += 1
    response.writeHead(200, isPacked ? { 'content-encoding': 'gzip' } : {})
    response.end(isPacked ? gzipSync(text) : text)
  }
}
