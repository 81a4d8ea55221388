/** Performs a netlink dump, which reads all kernel objects of one kind, such as all routes. */

import { errnoOf, type NetlinkMessage } from './message.ts'
import type { NetlinkRequestEncoder } from './message-writer.ts'
import { errnoToName, NetlinkError, type NetlinkRequestSocket } from './netlink-request-socket.ts'
import * as rt from './rtnetlink.ts'

/**
 * How many times to try a dump. The kernel marks a dump as interrupted if its objects change while they are being
 * read. The last attempt is used even if it was interrupted, because change notifications will correct it.
 */
const dumpAttemptsMax = 3

export async function dumpObjects<T>(
  socket: NetlinkRequestSocket,
  encodeRequest: NetlinkRequestEncoder,
  decode: (message: NetlinkMessage) => T | undefined,
): Promise<T[]> {
  for (let tries = 1; ; tries += 1) {
    const found: T[] = []
    let interrupted = false
    let failure = 0
    await socket.request(encodeRequest, (message) => {
      interrupted ||= (message.flags & rt.messageFlag.dumpInterrupted) !== 0
      if (message.type === rt.messageType.error || message.type === rt.messageType.done) {
        if (message.end >= message.start + rt.netlinkHeaderLength + 4) failure = errnoOf(message)
        return
      }
      const thing = decode(message)
      if (thing !== undefined) found.push(thing)
    })
    if (failure !== 0) throw new NetlinkError(errnoToName(failure), 'the kernel refuses a dump')
    if (!interrupted || tries >= dumpAttemptsMax) return found
  }
}

/**
 * Builds a request to dump all objects of a type. The request's header consists of `family`, followed by the 32-bit
 * words in `rest`.
 */
export const encoderForDumpRequest =
  (type: number, family: rt.NetlinkFamilyName, ...rest: readonly number[]): NetlinkRequestEncoder =>
  (writer) => {
    writer.begin(type, rt.messageFlag.dump)
    writer.header(family, ...rest)
  }
