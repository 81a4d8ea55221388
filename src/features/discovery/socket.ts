/** A multicast DNS socket on one link. */

import { createSocket, type Socket } from 'node:dgram'
import { errorMessageOf } from '../../ports/errors.ts'
import { isOnLink, type MulticastLink } from './link.ts'

export interface MulticastSocket {
  /** Resolves when the packet is sent or sending has failed. */
  send(bytes: Uint8Array): Promise<void>
  close(): Promise<void>
}

const mdnsPort = 5353
const multicastGroups = { 4: '224.0.0.251', 6: 'ff02::fb' } as const
/** The longest packet accepted: one Ethernet frame. Agents send nothing longer. */
const packetBytesMax = 1_500

/** Opens the socket. Calls `onError` if it cannot be opened or breaks later, after which no packets are delivered. */
export function openMulticastSocket(
  multicastLink: MulticastLink,
  {
    onPacket,
    onError,
  }: {
    /**
     * Called for each packet. `from` is `its-port` if the packet came from the mDNS port, 5353, as all real mDNS
     * responses do.
     */
    readonly onPacket: (
      bytes: Uint8Array,
      sender: string,
      from: 'its-port' | 'another-port',
    ) => void
    readonly onError: (reason: string) => void
  },
): MulticastSocket {
  const { family, interface: at, link, source } = multicastLink
  const group = multicastGroups[family]
  let open = true
  const closed = Promise.withResolvers<void>()
  // `reuseAddr` shares UDP port 5353 with other mDNS programs on this host. Each of them receives every multicast
  // packet.
  const socket = createSocket({ type: family === 4 ? 'udp4' : 'udp6', reuseAddr: true })
  // If a `source` address is given, send through a second socket that uses it. On the main socket, the kernel would
  // pick the link-local address as the source.
  const sendSocket =
    source === undefined ? undefined : createSocket({ type: 'udp6', reuseAddr: true })
  const ready = Promise.withResolvers<void>()
  const close = (): Promise<void> => {
    if (open) {
      socket.close(closed.resolve)
      sendSocket?.close()
      ready.resolve()
    }
    open = false
    return closed.promise
  }
  const fail = (thrown: unknown): void => {
    if (!open) return
    void close()
    onError(errorMessageOf(thrown))
  }
  socket.on('error', fail)
  socket.on('message', (bytes, sender) => {
    if (!open || bytes.length > packetBytesMax || !isOnLink(multicastLink, sender.address)) return
    onPacket(bytes, sender.address, sender.port === mdnsPort ? 'its-port' : 'another-port')
  })
  // Bind to the group address, so that the socket is unreachable from outside the link.
  const address = family === 4 ? group : `${group}%${link}`
  socket.bind({ address, port: mdnsPort }, () => {
    try {
      socket.addMembership(group, at)
      configureMulticast(socket, at)
      if (!sendSocket) ready.resolve()
    } catch (thrown) {
      fail(thrown)
    }
  })
  sendSocket?.on('error', fail)
  sendSocket?.bind({ address: source, port: mdnsPort }, () => {
    try {
      configureMulticast(sendSocket, at)
      // Make this socket send-only. A connected socket receives only from its peer address, and no packet comes from a
      // multicast address.
      sendSocket.connect(mdnsPort, address, (error?: Error) =>
        error ? fail(error) : ready.resolve(),
      )
    } catch (thrown) {
      fail(thrown)
    }
  })
  return {
    async send(bytes) {
      await ready.promise
      if (!open) return
      await new Promise<void>((resolve) => {
        const sent = (error: Error | null) => {
          if (error) fail(error)
          resolve()
        }
        if (sendSocket) sendSocket.send(bytes, sent)
        else socket.send(bytes, mdnsPort, group, sent)
      })
    },
    close,
  }
}

function configureMulticast(socket: Socket, multicastInterface: string): void {
  socket.setMulticastInterface(multicastInterface)
  socket.setMulticastTTL(255)
  // Loop our packets back, so that another agent on this same host can discover us.
  socket.setMulticastLoopback(true)
}
