/** Finds a TCP port on loopback that nobody listens on. */

import { createServer } from 'node:net'

/**
 * The kernel gives ports from 32768 on to outgoing connections, so another test could take one of them at any moment.
 */
const lowest = 12_000
const highest = 32_767

export async function freePort(): Promise<number> {
  for (;;) {
    const port = lowest + Math.floor(Math.random() * (highest - lowest + 1))
    if (await isFree(port)) return port
  }
}

const isFree = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  })
