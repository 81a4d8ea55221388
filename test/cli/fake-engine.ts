/** Implements the part of dockerd's API that the command line and the agent call, on a Unix socket. */

import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'

export interface FakeDockerEngine {
  /** The server's address, in the format of DOCKER_HOST. */
  readonly host: string
  version: string
  /** The networks, in the Docker API's format. Networks that a client creates are appended. */
  networks: object[]
  /** If set, creating a network fails with this message. */
  createNetworkError: string
  /** If set, the body of every response. */
  bodyOverride: string
  /** Queued responses by request path. Each is sent once, except that the last one repeats. */
  readonly queuedResponses: Map<string, (readonly [status: number, body: object])[]>
  stop(): Promise<void>
}

export async function startFakeDockerEngine(): Promise<FakeDockerEngine> {
  const directory = mkdtempSync(join(tmpdir(), 'starling-engine-'))
  const socket = join(directory, 'docker.sock')
  const server = createServer((request, response) => {
    const answer = (status: number, body: object) =>
      response
        .writeHead(status, { connection: 'close' })
        .end(engine.bodyOverride || JSON.stringify(body))
    void text(request).then((body) => {
      const [next, another] = engine.queuedResponses.get(request.url ?? '') ?? []
      if (another) engine.queuedResponses.get(request.url ?? '')?.shift()
      if (next) return answer(...next)
      if (request.url?.startsWith('/events')) return response.flushHeaders()
      if (request.url === '/version') return answer(200, { Version: engine.version })
      if (request.url === '/networks') return answer(200, engine.networks)
      if (request.url !== '/networks/create') return answer(404, { message: 'page not found' })
      if (engine.createNetworkError) return answer(500, { message: engine.createNetworkError })
      engine.networks.push(JSON.parse(body) as object)
      return answer(201, { Id: 'f00', Warning: '' })
    })
  })
  await new Promise<void>((resolve) => server.listen(socket, resolve))
  const engine: FakeDockerEngine = {
    host: `unix://${socket}`,
    version: '20.10.24+dfsg1',
    networks: [],
    createNetworkError: '',
    bodyOverride: '',
    queuedResponses: new Map(),
    stop: async () => {
      await new Promise((resolve) => server.close(resolve))
      rmSync(directory, { recursive: true, force: true })
    },
  }
  return engine
}
