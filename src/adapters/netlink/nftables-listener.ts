/**
 * Reports nftables transactions from the kernel's notifications. Each transaction has a consecutive generation number,
 * so missed transactions can be counted.
 */

import { type Backoff, backoffMs } from '../../core/step/backoff.ts'
import type { NftChange, NftChangeHandlers, NftListener } from '../../ports/nftables.ts'
import { nativeMonitorPath } from './kernel-monitor.ts'
import { type NetlinkMessage, walkAttributes } from './message.ts'
import { NetlinkMonitorProcess } from './monitor-process.ts'
import { NetlinkRequestSocket } from './netlink-request-socket.ts'
import { netfilterSocketProtocol, netlinkHeaderLength, nftFamilyNames } from './rtnetlink.ts'

// From linux/netfilter/nf_tables.h.
const messageType = { newChain: 0xa03, newGeneration: 0xa0f, getGeneration: 0xa10 } as const
const elementTypes: ReadonlySet<number> = new Set([0xa0c, 0xa0e, 0xa1e])
const setTypes: ReadonlySet<number> = new Set([0xa09, 0xa0b, 0xa1d, ...elementTypes])
/** Attribute type numbers. For every kind of nftables object, attribute 1 is the name of its table. */
const attribute = { table: 1, set: 2, generation: 1, chainHook: 4 } as const

/**
 * The receive buffer size, which fits the notifications of a transaction with 100,000 prefixes. The kernel uses the
 * memory only while notifications are unread.
 */
const defaultReceiveBufferBytes = 32 * 1024 * 1024
const restartBackoff: Backoff = { minMs: 50, maxMs: 60_000 }
/**
 * How long the monitor process may take to respond before it is restarted. The first response gets more time, because
 * Node starts slowly on a busy host.
 */
const timeoutsMs = { running: 1_000, starting: 5_000 } as const

export class NftablesListener implements NftListener {
  readonly #handlers: NftChangeHandlers
  readonly #encodedConfig = Buffer.alloc(4)
  #program: string
  #monitor: NetlinkMonitorProcess | undefined
  #socket: NetlinkRequestSocket | undefined
  /** The deduplicated changes of the transaction that is being read. */
  readonly #changes = new Map<string, NftChange>()
  /** The nftables generation number of the last transaction that was reported to `#handlers`. */
  #generation: number | 'none yet' | 'unknown' = 'none yet'
  /**
   * Set when notifications are lost, until we have caught up. Each loss stores a new object, so that `catchUp` can
   * detect a further loss while it runs.
   */
  #lossMarker: object | undefined = {}
  #lastNotified: number | undefined
  #hasAnswered = false
  #hasWorked = false
  #crashes = 0
  #timer: NodeJS.Timeout | undefined
  #isStopped = false

  /**
   * `program` is the path of the native helper that receives netlink notifications. If it is empty, a helper written
   * for Node is used instead.
   */
  constructor(
    handlers: NftChangeHandlers,
    { program = nativeMonitorPath(), receiveBytes = defaultReceiveBufferBytes } = {},
  ) {
    this.#encodedConfig.writeUInt32LE(receiveBytes)
    this.#handlers = handlers
    this.#program = program
    this.#spawn()
  }

  async catchUp(): Promise<boolean> {
    const monitor = this.#monitor
    const isListening = monitor !== undefined && (await this.#drain(monitor))
    const loss = this.#lossMarker
    if (!loss) return true
    const generation = await this.#readGeneration()
    if (generation === undefined) {
      this.#generation = 'unknown'
      return false
    }
    this.#advanceGeneration(generation)
    if (isListening && this.#lossMarker === loss) this.#lossMarker = undefined
    return true
  }

  async stop(): Promise<void> {
    clearTimeout(this.#timer)
    this.#isStopped = true
    await Promise.all([this.#monitor?.kill(), this.#socket?.close()])
  }

  #spawn(): void {
    this.#hasAnswered = false
    const handlers = {
      encodeConfig: () => this.#encodedConfig,
      onMessage: (message: NetlinkMessage) => this.#receive(message),
      onChunkEnd: () => {},
      onOverrun: () => this.#handleLostNotifications(),
      onExit: () => this.#handleExit(),
    }
    try {
      this.#monitor = new NetlinkMonitorProcess(this.#program, handlers, 'nftables')
    } catch {
      // Treat a synchronous `spawn` error as an exit of the monitor. Other spawn errors arrive later, as events.
      return this.#handleExit()
    }
    this.#handleLostNotifications()
  }

  /**
   * Waits until the monitor process has delivered all pending nftables notifications. Returns false if the process has
   * exited.
   */
  async #drain(monitor: NetlinkMonitorProcess): Promise<boolean> {
    let isWaiting = true
    // On a timeout, let the event loop poll for I/O once more before killing the monitor. If the agent itself was
    // stalled, the monitor's response may be waiting unread.
    const timer = setTimeout(
      () => setImmediate(() => isWaiting && void monitor.kill()),
      timeoutsMs[this.#hasAnswered ? 'running' : 'starting'],
    )
    const answer = await monitor.updateConfig()
    isWaiting = false
    clearTimeout(timer)
    if (answer === undefined) return false
    this.#hasAnswered = true
    this.#hasWorked = true
    this.#crashes = 0
    return true
  }

  #handleExit(): void {
    this.#monitor = undefined
    this.#lossMarker = {}
    if (this.#isStopped) return
    // If the native monitor program has never worked, for example on a `noexec` mount, use the Node.js implementation
    // instead.
    if (!this.#hasWorked) this.#program = ''
    this.#crashes += 1
    this.#timer = setTimeout(() => this.#spawn(), backoffMs(restartBackoff, this.#crashes))
  }

  #handleLostNotifications(): void {
    this.#lossMarker = {}
    this.#changes.clear()
    void this.catchUp()
  }

  #receive(message: NetlinkMessage): void {
    if (message.type !== messageType.newGeneration) {
      const change = decodeChange(message)
      return void this.#changes.set(`${change.objectKind} ${change.table} ${change.set}`, change)
    }
    const generation = decodeGeneration(message)
    // The numbers start again if the module nf_tables is reloaded.
    if (this.#lastNotified !== undefined && generation <= this.#lastNotified)
      this.#generation = 'unknown'
    this.#lastNotified = generation
    const changes = [...this.#changes.values()]
    const isComplete = !this.#lossMarker && generation === Number(this.#generation) + 1
    this.#changes.clear()
    this.#lossMarker = undefined
    if (!isComplete) return this.#advanceGeneration(generation)
    this.#generation = generation
    this.#handlers.onCommit(changes)
  }

  /**
   * Catches up to the ruleset's `generation` number. Any transactions that were skipped are reported to the `onMissed`
   * handler.
   */
  #advanceGeneration(generation: number): void {
    const last = this.#generation
    // Count the missed transactions. Each nftables transaction increments the generation number, and `| 0` handles
    // wraparound.
    //
    // The count is zero or negative if a direct query has already advanced `#generation`. A query can overtake a
    // notification, because the kernel increments the number before it notifies.
    const count = typeof last === 'number' ? (generation - last) | 0 : Number.POSITIVE_INFINITY
    if (count <= 0) return
    this.#generation = generation
    if (last !== 'none yet') this.#handlers.onMissed(count)
  }

  /** Reads the current generation number. Returns undefined if the kernel has no nftables or access is denied. */
  async #readGeneration(): Promise<number | undefined> {
    if (this.#isStopped) return undefined
    let generation: number | undefined
    try {
      this.#socket ??= new NetlinkRequestSocket(4_096, { protocol: netfilterSocketProtocol })
      await this.#socket.request(
        (writer) => {
          writer.begin(messageType.getGeneration)
          writer.u32(0)
        },
        (message) => {
          if (message.type === messageType.newGeneration) generation = decodeGeneration(message)
        },
      )
      return generation
    } catch {
      return undefined
    }
  }
}

const attributeRangeOf = ({ start, end }: NetlinkMessage) => ({
  from: start + netlinkHeaderLength + 4,
  end,
})

function decodeGeneration(message: NetlinkMessage): number {
  let generation = 0
  walkAttributes(message.view, attributeRangeOf(message), (type, at) => {
    if (type === attribute.generation) generation = message.view.getUint32(at)
  })
  return generation
}

function decodeChange(message: NetlinkMessage): NftChange {
  const { data, view, start } = message
  const family = view.getUint8(start + netlinkHeaderLength)
  let name = ''
  let set = ''
  let objectKind: NftChange['objectKind'] = elementTypes.has(message.type) ? 'elements' : 'other'
  walkAttributes(view, attributeRangeOf(message), (type, at, end) => {
    if (type === attribute.table) name = data.toString('utf8', at, end - 1)
    if (type === attribute.set && setTypes.has(message.type))
      set = data.toString('utf8', at, end - 1)
    if (type === attribute.chainHook && message.type === messageType.newChain)
      objectKind = 'base chain'
  })
  return { table: `${nftFamilyNames.get(family) ?? family} ${name}`, objectKind, set }
}
