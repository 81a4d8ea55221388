/** Passes Compose's requests on to dockerd, and lets a hook change those that create, connect or replace a container. */

import { once } from 'node:events'
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import { connect } from 'node:net'
import { type Duplex, pipeline, Readable } from 'node:stream'
import { buffer, json } from 'node:stream/consumers'
import { errorMessageOf } from '../../../ports/errors.ts'

/** Compose gets a rejection as an error of dockerd. */
export interface ProxyHooks {
  /** `send` resolves with the new container's id, or with undefined if dockerd has refused. */
  create(
    url: URL,
    body: unknown,
    send: (body: unknown) => Promise<string | undefined>,
  ): Promise<void>
  /** Returns the body to send. */
  connect(network: string, body: unknown): unknown
  /** Unless it calls `send`, Compose is told that the action is done. */
  intercept(action: ContainerAction, send: () => Promise<boolean>): Promise<void>
  /** True if the container is to be left out of listings. */
  hides(id: string): boolean
}

export interface ContainerAction {
  readonly verb: string
  /** The container's id or name. */
  readonly id: string
  readonly query: string
}

export async function serveDockerProxy(
  { path, dockerSocket }: Record<'path' | 'dockerSocket', string>,
  hooks: ProxyHooks,
): Promise<Disposable> {
  const sockets = new Set<Duplex>()
  const server = createServer({ requestTimeout: 0, keepAliveTimeout: 0 }, (incoming, response) => {
    relay(incoming, response, { dockerSocket, hooks }).catch((thrown) => {
      if (response.headersSent) return response.destroy()
      response.writeHead(500, { 'content-type': 'application/json' })
      return response.end(JSON.stringify({ message: `starling: ${errorMessageOf(thrown)}` }))
    })
  })
  server.on('connection', (socket) => sockets.add(socket.on('close', () => sockets.delete(socket))))
  server.on('upgrade', (incoming, client, head) => tunnel(incoming, client, { head, dockerSocket }))
  await once(server.listen(path), 'listening')
  return {
    [Symbol.dispose]() {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}

async function relay(
  incoming: IncomingMessage,
  response: ServerResponse,
  { dockerSocket, hooks }: { dockerSocket: string; hooks: ProxyHooks },
): Promise<void> {
  const { method, url: path = '/' } = incoming
  /** Without `body`, the request passes as it arrives. */
  const send = async (body?: string): Promise<IncomingMessage> => {
    const { 'content-length': _, ...withoutLength } = incoming.headers
    const headers = body === undefined ? incoming.headers : withoutLength
    const outgoing = request({ socketPath: dockerSocket, method, path, headers })
    // A hook's request is completed even if Compose disconnects, so that no container is left unfinished.
    if (body !== undefined) outgoing.end(body)
    else {
      response.on('close', () => response.writableFinished || outgoing.destroy())
      incoming.pipe(outgoing)
    }
    // A later error ends the answer too.
    outgoing.on('error', () => undefined)
    return (await once(outgoing, 'response'))[0]
  }
  const reply = (answer: IncomingMessage, body: Readable = answer): void => {
    // Compose waits for the headers of a stream, such as that of events, before it goes on.
    response.writeHead(answer.statusCode ?? 502, answer.rawHeaders).flushHeaders()
    pipeline(body, response, () => undefined)
  }
  const url = new URL(path, 'http://docker')
  const [, network] = /\/networks\/(.+)\/connect$/.exec(url.pathname) ?? []
  if (method === 'POST' && network)
    return reply(
      await send(JSON.stringify(hooks.connect(decodeURIComponent(network), await json(incoming)))),
    )
  const [, id = '', verb = method === 'DELETE' ? 'remove' : ''] =
    /^(?:\/v[\d.]+)?\/containers\/([\w.-]+)(?:\/(start|stop|rename))?$/.exec(url.pathname) ?? []
  if (id === 'json') {
    const answer = await send()
    if (answer.statusCode !== 200) return reply(answer)
    const listed = (await json(answer)) as { Id: string }[]
    response.setHeader('content-type', 'application/json')
    return void response.end(JSON.stringify(listed.filter(({ Id }) => !hooks.hides(Id))))
  }
  if (!id || (id === 'create' ? method !== 'POST' : !verb)) return reply(await send())
  let finish = (): void => void response.writeHead(204).end()
  const sendAndHold = async (body: string): Promise<Buffer | undefined> => {
    const answer = await send(body)
    const bytes = await buffer(answer)
    finish = () => reply(answer, Readable.from([bytes]))
    return (answer.statusCode ?? 502) < 400 ? bytes : undefined
  }
  if (verb)
    await hooks.intercept({ verb, id, query: url.search }, () => sendAndHold('').then(Boolean))
  else
    await hooks.create(url, await json(incoming), (body) =>
      sendAndHold(JSON.stringify(body)).then((bytes) => bytes && JSON.parse(String(bytes)).Id),
    )
  finish()
}

/** Attaching and building take over the connection. Its directions end separately, as at the end of standard input. */
function tunnel(
  { method, url, rawHeaders }: IncomingMessage,
  client: Duplex,
  { head, dockerSocket }: { head: Buffer; dockerSocket: string },
): void {
  const headers = rawHeaders
    .map((text, at) => (at % 2 === 0 ? `${text}: ` : `${text}\r\n`))
    .join('')
  const dockerd = connect({ path: dockerSocket, allowHalfOpen: true })
  dockerd.write(
    Buffer.concat([Buffer.from(`${method} ${url} HTTP/1.1\r\n${headers}\r\n`, 'latin1'), head]),
  )
  dockerd.on('error', () => client.end()).pipe(client)
  client
    .on('error', () => undefined)
    .on('close', () => dockerd.destroy())
    .pipe(dockerd)
}
