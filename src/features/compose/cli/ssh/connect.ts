/** Reaches another host's Docker and agent through one connection of the operator's own `ssh`. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect } from 'node:http2'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Duplex } from 'node:stream'
import { CommandError } from '../../../../cli/session.ts'
import { createDockerClient } from '../../../docker/docker-client.ts'
import type { Host } from '../host.ts'
import { printNotice } from '../notice.ts'
import { type Greeting, greetingMark, sessionOptions, splice, windowBytes } from './relay.ts'

/** All that a remote shell ever reads. The second command serves a host that has only the image. */
const remoteCommand =
  'starling compose dial-stdio || docker exec -i starling starling compose dial-stdio'

/** The operator's configuration may have these for logins, where they would break a stream of bytes. */
const fixedOptions = [
  ...['RemoteCommand=none', 'RequestTTY=no', 'ClearAllForwardings=yes'],
  ...['ConnectTimeout=15', 'ServerAliveInterval=5'],
]
/** The exit code of ssh for its own failures. */
const sshFailed = 255

export interface SshTarget {
  /** A host name or an `ssh://` URL. */
  readonly destination: string
  readonly options?: readonly string[]
}

/** `cleanup` ends the connection. */
export async function connectHost(
  target: SshTarget,
  cleanup: AsyncDisposableStack,
  interruption: AbortSignal,
): Promise<Host> {
  const { greeting, pipes } = await startRelay(target, cleanup, interruption)
  if ('error' in greeting)
    throw new CommandError('host-unreachable', `${target.destination}: ${greeting.error}`)
  const session = connect('http://relay', { ...sessionOptions, createConnection: () => pipes })
  // Each stream's user reports the failure.
  session.on('error', () => undefined).on('connect', () => session.setLocalWindowSize(windowBytes))
  // Only this user can enter the directory.
  const directory = await mkdtemp(join(tmpdir(), 'starling-ssh-'))
  cleanup.defer(() => rm(directory, { recursive: true, force: true }))
  const serve = async (name: string): Promise<string> => {
    const server = createServer({ allowHalfOpen: true }, (socket) => {
      if (session.destroyed || session.closed) socket.destroy()
      else splice(session.request({ ':method': 'POST', ':path': `/${name}` }), socket)
    })
    const path = join(directory, `${name}.sock`)
    await once(server.listen(path), 'listening')
    cleanup.defer(() => void server.close())
    return path
  }
  cleanup.defer(() => session.destroy())
  const dockerSocket = await serve('docker')
  return {
    name: greeting.name,
    isRemote: true,
    dockerSocket,
    engine: createDockerClient(`unix://${dockerSocket}`),
    agentSocket: await serve('agent'),
    readSettings: async () => greeting.settings,
    findMissingPermission: async () =>
      greeting.missingPermission && `${target.destination}: ${greeting.missingPermission}`,
  }
}

async function startRelay(
  { destination, options = [] }: SshTarget,
  cleanup: AsyncDisposableStack,
  interruption: AbortSignal,
): Promise<{ greeting: Greeting; pipes: Duplex }> {
  interruption.throwIfAborted()
  const flags = [...options, ...fixedOptions].map((each) => `-o${each}`)
  // Ctrl-C also reaches ssh, and Compose still needs the connection to stop its containers.
  const script = 'trap "" INT TERM HUP QUIT USR1 USR2; exec ssh "$@"'
  const ssh = spawn('/bin/sh', ['-c', script, 'sh', ...flags, '--', destination, remoteCommand])
  cleanup.defer(() => {
    for (const pipe of ssh.stdio) pipe?.destroy()
    ssh.kill('SIGKILL')
  })
  const { promise, resolve, reject } = Promise.withResolvers<string>()
  const said = { output: '', errors: '' }
  // A login script may print something first.
  const findGreeting = (chunk: Buffer): void => {
    said.output += chunk.toString('latin1')
    const [, json] = new RegExp(`^${greetingMark}(.*)\n`, 'm').exec(said.output) ?? []
    if (json) resolve(Buffer.from(json, 'latin1').toString())
  }
  ssh.stdout.on('data', findGreeting)
  ssh.stderr.on('data', (chunk) => {
    said.errors = (said.errors + chunk).slice(-2_000)
  })
  ssh.on('close', (code) => {
    const last = said.errors.trim().split(/\r?\n/).at(-1)?.replace(/\.$/, '')
    const text =
      code === sshFailed || /ssh: not found/.test(said.errors)
        ? `cannot reach ${destination} (${last}): make ssh ${destination} work`
        : `${destination} cannot run starling compose for another host (${last}): install this version of starling there, and log in as root or as a member of the group docker`
    reject(new CommandError('host-unreachable', text))
  })
  interruption.addEventListener('abort', () => reject(interruption.reason))
  const greeting: Greeting = JSON.parse(await promise)
  ssh.on(
    'exit',
    () => cleanup.disposed || printNotice(`the connection to ${destination} has broken`),
  )
  ssh.stdout.off('data', findGreeting).pause()
  return { greeting, pipes: Duplex.from({ readable: ssh.stdout, writable: ssh.stdin }) }
}
