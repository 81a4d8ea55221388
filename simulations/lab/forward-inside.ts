/**
 * The child process of forward.ts, which runs inside the network namespace. It receives sockets from its parent, and
 * proxies each to a loopback port.
 */

import { connect, Socket } from 'node:net'

const port = Number(process.argv[2])

process.on('message', (_message, connection) => {
  if (!(connection instanceof Socket)) return
  const upstream = connect(port, '127.0.0.1')
  for (const [from, to] of [
    [connection, upstream],
    [upstream, connection],
  ] as const) {
    from.on('error', () => to.destroy())
    from.on('close', () => to.destroy())
    from.pipe(to)
  }
})
// Exit when the parent process does.
process.on('disconnect', () => process.exit())
