/**
 * The far end of an SSH connection. After one line of greeting, it speaks HTTP/2 on standard input and output, and
 * each stream leads to one of the host's two sockets. Unlike SSH's own forwarding, that needs no setting of sshd.
 */

import { once } from 'node:events'
import { performServerHandshake } from 'node:http2'
import { connect } from 'node:net'
import { Duplex } from 'node:stream'
import { errorMessageOf } from '../../../../ports/errors.ts'
import { defaultDockerHost, type HostSettings, localHost } from '../host.ts'

export const greetingMark = 'starling-relay-1 '

export type Greeting =
  | { readonly error: string }
  | {
      readonly name: string
      readonly settings: HostSettings
      readonly missingPermission: string | undefined
    }

/** With the defaults, an image would cross a slow link at 64 kB for each round trip. */
export const windowBytes = 4 * 1_048_576
export const sessionOptions = {
  settings: { initialWindowSize: windowBytes },
  maxSessionMemory: 1_024,
  // Only the operator is at the other end, and Compose cancels many requests.
  streamResetBurst: 2 ** 30,
}

export async function relay(): Promise<void> {
  const { stdin, stdout, env } = process
  const endpoint = env.DOCKER_HOST?.startsWith('unix://') ? env.DOCKER_HOST : defaultDockerHost
  const host = localHost(endpoint)
  const greet = async (): Promise<Greeting> => {
    await host.engine.version()
    const missingPermission = await host.findMissingPermission()
    return { name: host.name, settings: await host.readSettings(), missingPermission }
  }
  const greeting = await greet().catch((thrown) => ({ error: errorMessageOf(thrown) }))
  stdout.write(`\n${greetingMark}${JSON.stringify(greeting)}\n`)
  // Nothing follows the greeting until the other end has read it.
  await once(stdin, 'readable')
  const session = performServerHandshake(
    Duplex.from({ readable: stdin, writable: stdout }),
    sessionOptions,
  )
  session.setLocalWindowSize(windowBytes)
  session.on('stream', (stream, headers) => {
    const path = headers[':path'] === '/agent' ? host.agentSocket : host.dockerSocket
    splice(stream, connect({ path, allowHalfOpen: true }))
    stream.respond()
  })
  // The other end reports a broken connection.
  await new Promise((resolve) => session.on('error', resolve).on('close', resolve))
  process.exit(0)
}

/** The two directions end separately, as at the end of a container's standard input. */
export function splice(stream: Duplex, socket: Duplex): void {
  // Whoever uses the socket sees it end.
  stream.on('error', () => undefined).pipe(socket)
  socket.on('error', () => stream.destroy()).pipe(stream)
  stream.on('close', () => socket.end(() => socket.destroy()))
}
