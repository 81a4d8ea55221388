/** Removes the connections that an address has opened from the kernel's connection tracking. */

import { release } from 'node:os'
import { dump } from '../../adapters/netlink/dump.ts'
import { type Message, type MessageWriter, walkAttributes } from '../../adapters/netlink/message.ts'
import { headerBytes, messageFlag, protocolNetfilter } from '../../adapters/netlink/rtnetlink.ts'
import { RequestSocket } from '../../adapters/netlink/socket.ts'
import { type Address, address } from '../../core/ip/address.ts'
import type { Pool } from '../../core/ip/pool.ts'
import { holds } from '../../core/ip/prefix.ts'
import { lackText } from '../../core/text/kernel-modules.ts'
import { codeOf, reasonOf } from '../../ports/thrown.ts'

// From linux/netfilter/nfnetlink_conntrack.h.
const messageType = { get: 0x101, delete: 0x102, statistics: 0x105 } as const
const attribute = { original: 1, status: 3, zone: 18, filter: 25 } as const
const tupleAddresses = 1
const [source, destination] = [
  { 4: 1, 6: 3 },
  { 4: 2, 6: 4 },
] as const
const filterOriginal = 1
const filterBySource = 1
const statusSeenReply = 2
const nested = 0x8000

interface Entry {
  readonly from: bigint
  readonly to: bigint
  readonly isAnswered: boolean
  /** The attributes that identify it. */
  readonly key: readonly (readonly [type: number, value: Uint8Array])[]
}

export class Conntrack {
  /** By leased address: why its earlier connections could not be removed. */
  readonly #errors = new Map<string, string>()
  readonly #warn: (message: string) => void
  #opened: RequestSocket | undefined
  readonly #pools: readonly Pool[]
  #pending = 0

  constructor(pools: readonly Pool[], warn: (message: string) => void) {
    this.#warn = warn
    this.#pools = pools
  }

  get isBusy(): boolean {
    return this.#pending > 0
  }

  /** Returns why one of these addresses may still have connections of its last holder, or an empty text. */
  errorOf(addresses: readonly Address[]): string {
    return addresses.map(({ text }) => this.#errors.get(text)).find(Boolean) ?? ''
  }

  /** Names the module if the kernel does not know these requests. Otherwise empty, also after any other failure. */
  async lack(): Promise<string> {
    const code = await this.#readStatistics().catch(codeOf)
    const modules = ['nf_conntrack_netlink']
    return code === 'EINVAL' ? lackText({ release: release(), modules }) : ''
  }

  released(address: string): void {
    this.#errors.delete(address)
  }

  /**
   * `all`: for a new lease. The earlier holder's connections would let their servers reach the new one.
   * `unanswered`: for a new side address. Its first calls to other hosts would keep the wrong source.
   */
  forget(from: Address, which: 'all' | 'unanswered'): void {
    const isMeant = ({ to, isAnswered }: Entry): boolean =>
      which === 'all' ||
      (!isAnswered && this.#pools.some(({ prefix }) => holds(prefix, address(from.family, to))))
    this.#pending += 1
    void this.#remove(from, isMeant)
      .then(() => '', reasonOf)
      .then((error) => {
        if (error) this.#warn(`cannot end the old connections of ${from.text}: ${error}`)
        if (which === 'all' && error) this.#errors.set(from.text, error)
        else if (which === 'all') this.#errors.delete(from.text)
        this.#pending -= 1
      })
  }

  async close(): Promise<void> {
    await this.#opened?.close()
  }

  /** Throws while the kernel lacks the module nfnetlink. */
  get #socket(): RequestSocket {
    this.#opened ??= new RequestSocket(65_536, { protocol: protocolNetfilter })
    return this.#opened
  }

  async #readStatistics(): Promise<void> {
    await this.#socket.perform('cannot read the statistics', (writer) => {
      writer.begin(messageType.statistics)
      writer.header(4)
    })
  }

  async #remove(from: Address, isMeant: (entry: Entry) => boolean): Promise<void> {
    const entries = await dump(
      this.#socket,
      (writer) => writeQuestion(writer, from),
      (message) => {
        const entry = readEntry(message, from)
        return entry.from === from.value && isMeant(entry) ? entry : undefined
      },
    )
    // An entry may have expired meanwhile, so errors do not count.
    await this.#socket.askEach(entries, (writer, { key }) => {
      writer.begin(messageType.delete)
      writer.header(from.family)
      for (const [type, value] of key) writer.attributeBytes(type, value)
    })
  }
}

/** The kernel ignores the filter before Linux 5.8, and some versions invert it for IPv6. */
function writeQuestion(writer: MessageWriter, { family, value }: Address): void {
  writer.begin(messageType.get, messageFlag.dump)
  writer.header(family)
  if (family === 4) {
    writer.attributeNested(attribute.original | nested, () =>
      writer.attributeNested(tupleAddresses | nested, () =>
        writer.attributeAddress(source[4], 4, value),
      ),
    )
    writer.attributeNested(attribute.filter | nested, () =>
      writer.attributeU32(filterOriginal, filterBySource),
    )
  }
}

function readEntry({ view, data, start, end }: Message, { family }: Address): Entry {
  const entry = { from: -1n, to: 0n, isAnswered: false, key: [] as Entry['key'][number][] }
  const readAddresses = (type: number, at: number, until: number): void => {
    const value = BigInt(`0x${data.toString('hex', at, until)}`)
    if (type === source[family]) entry.from = value
    if (type === destination[family]) entry.to = value
  }
  walkAttributes(view, { from: start + headerBytes + 4, end }, (type, at, until) => {
    if (type === attribute.status) entry.isAnswered = (view.getUint32(at) & statusSeenReply) !== 0
    if (type === attribute.zone) entry.key.push([type, Buffer.from(data.subarray(at, until))])
    if (type !== attribute.original) return
    entry.key.push([type | nested, Buffer.from(data.subarray(at, until))])
    walkAttributes(view, { from: at, end: until }, (inner, from, innerEnd) => {
      if (inner === tupleAddresses) walkAttributes(view, { from, end: innerEnd }, readAddresses)
    })
  })
  return entry
}
