/** Reads the hardware addresses of the containers behind veth ports. */

import { type LinkFacts, readLink, writeLinkQuestion } from './link-message.ts'
import type { RequestSocket } from './socket.ts'

/** Maps each port's index to its peer's address. Leaves out containers that have gone meanwhile. */
export async function peerMacs(
  socket: RequestSocket,
  ports: readonly LinkFacts[],
): Promise<Map<number, string>> {
  const macs = new Map<number, string>()
  const veths = ports.flatMap(({ ifindex, peer }) => (peer ? { ifindex, peer } : []))
  await socket.askEach(
    veths,
    (writer, { peer }) => writeLinkQuestion(writer, peer),
    (message, { ifindex }) => {
      const link = readLink(message)
      if (link) macs.set(ifindex, macText(link.mac))
    },
  )
  return macs
}

export const macText = (mac: Uint8Array | string): string =>
  (typeof mac === 'string' ? mac : Buffer.from(mac).toString('hex')).replace(/..(?!$)/g, '$&:')
