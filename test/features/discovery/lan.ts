/** Simulates multicast on a LAN: each socket receives what any other socket sends to the multicast group. */

import type { MulticastLink } from '../../../src/features/discovery/link.ts'
import type { openMulticastSocket } from '../../../src/features/discovery/socket.ts'
import { parsePrefixOrThrow } from '../../core/fixtures.ts'

type Listener = Parameters<typeof openMulticastSocket>[1]

export class FakeMulticastLan {
  readonly #sockets = new Map<Listener, string>()
  /** All packets, oldest first. */
  readonly packets: { readonly from: string; readonly bytes: Uint8Array }[] = []
  /** If set, opening a socket fails with this reason. */
  socketError: string | undefined

  /** Returns an `openMulticastSocket` function for the host with this address. */
  socketOpenerFor = (address: string): typeof openMulticastSocket => {
    return (_place, listener) => {
      const error = this.socketError
      if (error !== undefined) queueMicrotask(() => listener.onError(error))
      else this.#sockets.set(listener, address)
      return {
        send: async (bytes) => {
          if (this.#sockets.has(listener)) this.send(address, bytes)
        },
        close: async () => {
          this.#sockets.delete(listener)
        },
      }
    }
  }

  send(from: string, bytes: Uint8Array, port: 'its-port' | 'another-port' = 'its-port'): void {
    this.packets.push({ from, bytes })
    for (const listener of [...this.#sockets.keys()]) listener.onPacket(bytes, from, port)
  }

  get openSocketCount(): number {
    return this.#sockets.size
  }
}

export const stubFindMulticastLink =
  (address: string) =>
  (link: string): MulticastLink => ({
    link,
    family: 4,
    interface: address,
    networks: [parsePrefixOrThrow('10.0.1.0/24')],
  })
