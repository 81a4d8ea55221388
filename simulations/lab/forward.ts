/** Forwards connections from a port on this machine's loopback interface to one in a namespace. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type Server, type Socket } from 'node:net'
import { stopProcess } from './programs.ts'

const childScript = new URL('./forward-inside.ts', import.meta.url).pathname

export class PortForwarder {
  /** The listening port on this machine's loopback interface. */
  readonly port: number
  readonly #server: Server
  readonly #child: ChildProcess

  private constructor(port: number, server: Server, child: ChildProcess) {
    this.port = port
    this.#server = server
    this.#child = child
  }

  /**
   * Starts forwarding connections from 127.0.0.1:`listenPort` to `port` inside the network namespace. If `listenPort`
   * is 0, listens on any free port.
   */
  static async start(namespace: string, port: number, listenPort = 0): Promise<PortForwarder> {
    const words = ['netns', 'exec', namespace, process.execPath, childScript, `${port}`]
    const child = spawn('ip', words, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
    // Pause new connections, so that no data is read before they are handed to the child process.
    const server = createServer({ pauseOnConnect: true }, (connection: Socket) => {
      if (child.connected) child.send('connection', connection)
      else connection.destroy()
    })
    server.listen(listenPort, '127.0.0.1')
    await once(server, 'listening')
    const address = server.address()
    return new PortForwarder(typeof address === 'object' ? (address?.port ?? 0) : 0, server, child)
  }

  async stop(): Promise<void> {
    this.#server.close()
    await stopProcess(this.#child)
  }
}
