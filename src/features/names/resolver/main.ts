/**
 * The resolver, which answers containers from the agent's files, and outlives the agent.
 *
 *     resolver.cjs DIRECTORY ADDRESS...
 *
 * With LISTEN_FDS, it inherits a UDP socket for each address, and then a TCP socket for each. Otherwise it binds them.
 */

import { existsSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { setFlagsFromString } from 'node:v8'
import { pollUntil } from '../../../ports/clock.ts'
import { errorCodeOf } from '../../../ports/errors.ts'
import { systemClock as clock } from '../../../ports/system-clock.ts'
import { Directory } from '../core/directory.ts'
import { dnsListenPort as port, resolverIdVariable } from '../core/files.ts'
import { followFiles } from './file-follower.ts'
import { Forwarder } from './forwarder.ts'
import { type Listener, listenForDns } from './listener.ts'
import { NameResponder } from './responder.ts'

const nobody = 65_534
const firstInheritedFd = 3
/** A successor that binds its own sockets needs this long to start. */
const handOverMs = 1_000
/** New queries may wait meanwhile, and then for the successor's start. */
const drainMsMax = 600
/** Keeps the socket's holder from starting us again. */
const notWantedExitCode = 3

const [path = '.', ...addresses] = process.argv.slice(2)
const { LISTEN_FDS, [resolverIdVariable]: id = '' } = process.env
const directory = new Directory()
const responder = new NameResponder({ directory, forwarder: new Forwarder(clock, 53), clock, id })
let listeners: readonly Listener[] = []

// The middle tier of V8's compilers takes 2.5 MB, and gains nothing here.
setFlagsFromString('--no-maglev')
process.title = 'starling-resolver'
// The agent that reads our errors may have gone.
process.stderr.on('error', () => undefined)
// The holder sends SIGINT, because its sockets end with us. After SIGTERM, a successor inherits them.
process.on('SIGINT', () => void stop({ afterMs: 0, exitCode: 0 }))
process.on('SIGTERM', () => {
  if (LISTEN_FDS) for (const each of listeners) each.stopReading()
  void stop({ afterMs: 0, exitCode: 0 })
})
if (id && !existsSync(path)) process.exit(notWantedExitCode)
process.chdir(path)
// Sockets share a port only if the same user has made them, so they come before the change of user.
const inherited = Number(LISTEN_FDS ?? 0) / 2
const starting = addresses.slice(0, inherited || undefined).map((host, at) => {
  const family = isIPv6(host) ? 6 : 4
  const fd = firstInheritedFd + at
  const own = { host, address: host, port, reusePort: true }
  const sockets = inherited ? { udp: { fd }, tcp: { fd: fd + inherited } } : { udp: own, tcp: own }
  return listenForDns({ family, ...sockets }, responder)
})
// No query is read before the next turn of the event loop.
void Promise.all(starting).then((all) => {
  listeners = all
  dropPrivileges()
  let hasServed = id !== ''
  followFiles(directory, () => {
    const isWanted = directory.self?.resolver === id
    if (hasServed && !isWanted)
      void stop({ afterMs: directory.self ? handOverMs : 0, exitCode: notWantedExitCode })
    hasServed = isWanted
  })
})

function dropPrivileges(): void {
  for (const step of [() => process.setgroups?.([]), process.setgid, process.setuid])
    try {
      step?.(nobody)
    } catch (thrown) {
      // Whoever has started a process that may not change its user has already dropped its capabilities.
      if (!['EPERM', 'EINVAL'].includes(errorCodeOf(thrown))) throw thrown
    }
}

/** Goes on answering until no query is under way. */
async function stop({ afterMs, exitCode }: Record<'afterMs' | 'exitCode', number>): Promise<void> {
  const from = clock.now() + afterMs
  const isIdle = () => clock.now() >= from && listeners.every((each) => each.isIdle())
  await pollUntil(clock, isIdle, { everyMs: 1, withinMs: afterMs + drainMsMax })
  for (const each of listeners) each.giveUp()
  process.exit(exitCode)
}
