/** Finds a TCP port on loopback that nobody listens on. */

import { createServer } from 'node:net'

/**
 * Stay below the ephemeral range, which starts at 32768. Another test's outgoing connection could take a port there at
 * any moment.
 */
const lowestPort = 12_000
const highestPort = 32_767

export async function findFreePort(): Promise<number> {
  for (;;) {
    const port = lowestPort + Math.floor(Math.random() * (highestPort - lowestPort + 1))
    if (await isFree(port)) return port
  }
}

const isFree = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  })
