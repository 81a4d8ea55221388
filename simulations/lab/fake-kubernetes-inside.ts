/**
 * The child process of fake-kubernetes.ts: a fake API server that serves lists and watches. Lines on stdin change its
 * objects.
 */

import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { createLoopbackTlsCertificate } from './certificate.ts'
import type { KubernetesApiObject } from './fake-kubernetes.ts'

interface Collection {
  /** The Kubernetes objects of one kind, such as Pods, as JSON text. Keyed by namespace and name. */
  readonly objects: Map<string, string>
  readonly events: { readonly version: number; readonly line: string }[]
  readonly watches: Set<ServerResponse>
}

const [serviceAccountDir = '', settings = '{}'] = process.argv.slice(2)
const certificate = createLoopbackTlsCertificate()
const files = { 'ca.crt': certificate.cert, token: 'token', namespace: 'starling' }
for (const [name, text] of Object.entries(files)) writeFileSync(join(serviceAccountDir, name), text)
const secretData = Object.fromEntries(
  Object.entries<string>(JSON.parse(settings)).map(([key, value]) => [key, btoa(value)]),
)

const collections = new Map<string, Collection>()
/**
 * Requests that are being held unanswered, by resource kind. An `IGNORE` line on stdin starts holding the requests for
 * a kind.
 */
const heldRequests = new Map<string, (() => void)[]>()
let version = 1

function collectionOf(plural: string): Collection {
  const collection = collections.get(plural) ?? {
    objects: new Map(),
    events: [],
    watches: new Set(),
  }
  collections.set(plural, collection)
  return collection
}

function serve(request: IncomingMessage, response: ServerResponse): unknown {
  const { pathname, searchParams } = new URL(request.resume().url ?? '', 'https://api')
  if (request.method !== 'GET' || pathname.includes('/secrets/'))
    return response.end(JSON.stringify({ data: secretData }))
  const plural = pathname.split('/').at(-1) ?? ''
  const waiting = heldRequests.get(plural)
  if (waiting) return waiting.push(() => serve(request, response))
  const { objects, events, watches } = collectionOf(plural)
  if (!searchParams.has('watch')) {
    const items = searchParams.has('fieldSelector') ? [] : [...objects.values()]
    return response.end(`{"metadata":{"resourceVersion":"${version}"},"items":[${items}]}`)
  }
  const from = Number(searchParams.get('resourceVersion'))
  response.flushHeaders()
  for (const event of events) if (event.version > from) response.write(event.line)
  const ending = setTimeout(
    () => response.end(),
    1_000 * Number(searchParams.get('timeoutSeconds')),
  )
  watches.add(response)
  return response.on('close', () => {
    clearTimeout(ending)
    watches.delete(response)
  })
}

const server = createServer(certificate, serve)
await once(server.listen(6443, '127.0.0.1'), 'listening')
console.log('ready')

for await (const line of createInterface({ input: process.stdin })) {
  const [type, plural, changed] = JSON.parse(line) as [string, string, KubernetesApiObject[]]
  const { objects, events, watches } = collectionOf(plural)
  if (type === 'IGNORE') heldRequests.set(plural, [])
  if (type === 'ANSWER') {
    const waiting = heldRequests.get(plural) ?? []
    heldRequests.delete(plural)
    for (const answer of waiting) answer()
  }
  for (const { metadata, ...rest } of changed) {
    version += 1
    const object = JSON.stringify({
      ...rest,
      metadata: { ...metadata, resourceVersion: `${version}` },
    })
    const key = `${metadata.namespace}/${metadata.name}`
    if (type === 'DELETED') objects.delete(key)
    else objects.set(key, object)
    const event = { version, line: `{"type":"${type}","object":${object}}\n` }
    events.push(event)
    for (const watch of watches) watch.write(event.line)
  }
  console.log('done')
}
process.exit()
