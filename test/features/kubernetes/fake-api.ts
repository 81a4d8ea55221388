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
import { createLoopbackTlsCertificate } from '../../../simulations/lab/certificate.ts'
import { KubernetesClient } from '../../../src/features/kubernetes/kubernetes-client.ts'

type Verb = 'list' | 'verify' | 'watch' | 'patch'
type Responder = (response: ServerResponse) => void

interface ResourceSnapshot {
  readonly version: number
  readonly items: readonly Node[]
}

const certificate = createLoopbackTlsCertificate()

export const expiredStatus: Status = { code: 410, message: 'too old resource version' }
const versionTooLargeStatus: Status = {
  code: 504,
  message: 'Too large resource version',
  details: { causes: [{ reason: 'ResourceVersionTooLarge' }], retryAfterSeconds: 1 },
}

export const answerWithHttpError =
  (status: Status, headers = {}): Responder =>
  (response) =>
    response.writeHead(status.code ?? 500, headers).end(JSON.stringify(status))

export const answerWithErrorEvent =
  (status: Status): Responder =>
  (response) =>
    response.end(`${JSON.stringify({ type: 'ERROR', object: status })}\n`)

export class FakeKubernetesApi {
  client!: KubernetesClient
  /** The directory of the service account. */
  serviceAccountDirectory!: string
  etcd: ResourceSnapshot = { version: 10, items: [] }
  /**
   * If set, simulates a stale watch cache: list requests that accept cached data return this state instead of `etcd`.
   */
  staleCache: ResourceSnapshot | undefined
  /** The oldest resource version that can still be watched. Older watches fail with 410. */
  oldestWatchableVersion = 0
  /** Overrides for the normal responses, by verb. */
  readonly responseOverrides: { [Key in Verb]?: Responder | undefined } = {}
  connectionCount = 0
  gzippedListCount = 0
  #requests: string[] = []
  readonly #history: { readonly version: number; readonly line: string }[] = []
  readonly #watches = new Map<ServerResponse, number>()
  readonly #server = createServer(certificate, (request, response) =>
    this.#handleRequest(request.resume(), response),
  ).on('secureConnection', () => {
    this.connectionCount += 1
  })

  static async start(t: TestContext): Promise<FakeKubernetesApi> {
    const api = new FakeKubernetesApi()
    const serviceAccountDir = await mkdtemp(join(tmpdir(), 'starling-account-'))
    await writeFile(join(serviceAccountDir, 'ca.crt'), certificate.cert)
    await writeFile(join(serviceAccountDir, 'token'), 'secret')
    api.serviceAccountDirectory = serviceAccountDir
    api.#server.keepAliveTimeout = 0
    await once(api.#server.listen(0, '127.0.0.1'), 'listening')
    const { port } = api.#server.address() as AddressInfo
    const stop = new AbortController()
    api.client = new KubernetesClient(stop.signal, {
      host: '127.0.0.1',
      port: `${port}`,
      serviceAccountDir,
    })
    t.after(async () => {
      stop.abort()
      api.#server.close().closeAllConnections()
      await rm(serviceAccountDir, { recursive: true })
    })
    return api
  }

  /** Returns the requests received since the last call, each as its verb and resource version. */
  takeRequests(): string[] {
    return this.#requests.splice(0)
  }

  put(name: string, { metadata, ...rest }: Node = {}): void {
    this.#applyChange('MODIFIED', { ...rest, metadata: { ...metadata, name } })
  }

  delete(name: string): void {
    this.#applyChange('DELETED', { metadata: { name } })
  }

  bookmark(): void {
    this.#applyChange('BOOKMARK', {})
  }

  restore(backup: ResourceSnapshot): void {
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

  #applyChange(type: string, { metadata = {}, ...rest }: Node): void {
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

  #handleRequest({ url, method, headers }: IncomingMessage, response: ServerResponse): void {
    const query = new URLSearchParams(url?.split('?')[1])
    const version = query.get('resourceVersion')
    const read = query.has('watch') ? 'watch' : query.has('fieldSelector') ? 'verify' : 'list'
    const verb = method === 'PATCH' ? 'patch' : read
    this.#requests.push(`${verb} ${verb === 'patch' ? url : (version ?? 'etcd')}`)
    const answer =
      headers.authorization === 'Bearer secret'
        ? this.responseOverrides[verb]
        : answerWithHttpError({ code: 401 })
    if (answer) answer(response)
    else if (verb === 'patch') response.end('{}')
    else if (verb === 'watch') this.#serveWatch(Number(version), response)
    else this.#serveList(query, headers['accept-encoding'] === 'gzip', response)
  }

  /**
   * Serves a watch request by streaming the changes after resource version `from`. Like the real API server, it
   * accepts a version that it has not reached yet.
   */
  #serveWatch(from: number, response: ServerResponse): void {
    if (from < this.oldestWatchableVersion) {
      answerWithErrorEvent(expiredStatus)(response)
      return
    }
    response.flushHeaders()
    for (const { version, line } of this.#history) if (version > from) response.write(line)
    this.#watches.set(response, from)
  }

  #serveList(query: URLSearchParams, acceptsGzip: boolean, response: ServerResponse): void {
    const wanted = query.get('resourceVersion')
    const { version, items } = wanted === null ? this.etcd : (this.staleCache ?? this.etcd)
    if (Number(wanted) > version) {
      answerWithHttpError(versionTooLargeStatus)(response)
      return
    }
    const from = Number(query.get('continue'))
    const to = from + Number(query.get('limit') ?? items.length)
    const metadata = { resourceVersion: `${version}`, continue: to < items.length ? `${to}` : '' }
    const page = query.has('fieldSelector') ? [] : items.slice(from, to)
    const text = JSON.stringify({ metadata, items: page })
    const isGzipped = acceptsGzip && page.length > 0
    if (isGzipped) this.gzippedListCount += 1
    response.writeHead(200, isGzipped ? { 'content-encoding': 'gzip' } : {})
    response.end(isGzipped ? gzipSync(text) : text)
  }
}
