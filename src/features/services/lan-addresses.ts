/** Runs the elections for LAN addresses. The kernel sends and reads all their packets, so the agent needs no raw socket. */

import { writeAddress } from '../../adapters/netlink/address-message.ts'
import type { MessageWriter } from '../../adapters/netlink/message.ts'
import { readNeighbour, writeNeighbourRequest } from '../../adapters/netlink/neighbour-message.ts'
import * as rt from '../../adapters/netlink/rtnetlink.ts'
import type { RequestSocket } from '../../adapters/netlink/socket.ts'
import { bitsOf } from '../../core/ip/address.ts'
import { isEqual } from '../../core/step/equal.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { repeat } from '../../ports/clock.ts'
import { Election, lifetimeMs, type Move, type Neighbour } from './core/election.ts'
import type { Work } from './core/services.ts'

interface LanParts {
  readonly socket: RequestSocket
  work(): Work | undefined
  guarded(subject: string, task: () => Promise<void>): () => Promise<void>
}

const stepMs = 25
/** NTF_USE, above the state in the header's last word: the kernel solicits the neighbour as if it had a packet for it. */
const useWord = 1 << 16

export function holdLanAddresses(
  { config, operator, clock, deliver, wallMs, log }: DaemonContext,
  { socket, work, guarded }: LanParts,
): { wake(): void; close(): Promise<void> } {
  const elections = new Map<string, Election>()
  let reported: unknown
  let stepping: ReturnType<typeof repeat> | undefined

  const isAnswering = async (neighbour: Neighbour): Promise<boolean> => {
    let state = 0
    await socket.ask(
      (writer) => writeNeighbourRequest(writer, 'getNeighbour', neighbour),
      (message) => {
        state ||= readNeighbour(message, neighbour.address.family)?.state ?? 0
      },
    )
    return (state & rt.neighbourState.reachable) !== 0
  }

  const perform = async ({ type, ...neighbour }: Move): Promise<void> => {
    const { address, ifindex } = neighbour
    const own = { ...address, ifindex, length: bitsOf(address.family), protocol: config.protocol }
    if (type === 'release') return socket.ask((writer) => writeAddress(writer, 'remove', own))
    if (type === 'hold')
      return socket.perform(address.text, (writer) =>
        writeAddress(writer, 'add', { ...own, role: 'hidden', lifetimeMs }),
      )
    // The kernel would not ask for a neighbour that it knows.
    await socket.ask((writer) => writeNeighbourRequest(writer, 'delNeighbour', neighbour))
    await socket.perform(address.text, (writer) => writeSolicitation(writer, neighbour))
  }

  const step = guarded('hold a LAN address', async () => {
    const answered = new Set<string>()
    for (const [text, { asked }] of elections)
      if (asked && (await isAnswering(asked))) answered.add(text)
    const { seats, held = [] } = work() ?? {}
    if (!seats) return
    const now = clock.now()
    for (const { tenure, ...place } of reported ? [] : held)
      elections.set(place.address.text, new Election(place, tenure, now))
    const seatsByText = new Map(seats.map((seat) => [seat.address.text, seat]))
    for (const [text, seat] of seatsByText)
      if (!elections.has(text)) elections.set(text, new Election(seat, undefined, now))
    const moves = [...elections].flatMap(([text, election]) => {
      const seat = seatsByText.get(text)
      const wasHeld = election.tenure !== undefined
      const made = election.step(seat, { isAnswered: answered.has(text), wallMs: wallMs() }, now)
      if (wasHeld !== (election.tenure !== undefined))
        log.info(`${wasHeld ? 'released' : 'took'} the LAN address ${text}`)
      if (!seat) elections.delete(text)
      return made
    })
    const tenures = [...elections].flatMap(([text, { tenure }]) =>
      tenure ? [[text, tenure] as const] : [],
    )
    const taken = [...elections].flatMap(([text, election]) => (election.isTaken(now) ? text : []))
    if (!isEqual([tenures, taken], reported))
      deliver({ type: 'lan-judged', held: new Map(tenures), taken })
    reported = [tenures, taken]
    for (const move of moves) await perform(move)
  })

  return {
    wake() {
      stepping ??= repeat(clock, async () => {
        await step()
        if (elections.size > 0 || !reported) return stepMs
        stepping = undefined
        return undefined
      })
    },
    async close() {
      await stepping?.stop()
      // Otherwise the addresses outlast a restart.
      if (operator.view().phase === 'left') await step()
    },
  }
}

function writeSolicitation(writer: MessageWriter, { address, ifindex }: Neighbour): void {
  writer.begin(rt.messageType.newNeighbour, rt.messageFlag.create)
  writer.header(address.family, ifindex, useWord)
  writer.attributeAddress(rt.neighbourAttribute.destination, address.family, address.value)
}
