/** Runs the program that sends and answers echoes in one container, and reports lost echoes and TCP problems. */

import { compileEchoProgram } from '../lab/container.ts'
import { LineBasedProcess } from '../lab/line-program.ts'
import type { ChaosLogLine, PacketLossKind } from './evaluation/log-line.ts'

export interface EchoClientOptions {
  /** The number of the host on which this container runs. */
  readonly self: number
  /** The number of the host to which this container keeps a TCP connection. */
  readonly tcpPeer: number
  /** Namespace of the container. */
  readonly namespace: string
  /** The MTU, which is used as the size of the large echo requests. */
  readonly mtu: number
  /**
   * True if this container is a prober, which checks that unreachable addresses produce an ICMP error. Probers send at
   * a lower rate (`probeIntervals`).
   */
  readonly isProbe: boolean
  readonly report: (line: ChaosLogLine) => void
}

/**
 * The intervals between echo requests to each peer: `everyMs` for small packets, and `fullMs` for MTU-sized packets.
 */
const echoIntervals = { everyMs: 50, fullMs: 1_000 }
/**
 * The send interval for packets that are meant to trigger an ICMP error. It is long, because Linux sends at most one
 * such error every 2 s.
 */
const probeIntervals = { everyMs: 4_000, fullMs: 0 }

export class EchoClient {
  readonly #program: LineBasedProcess
  readonly #totalsReported: Promise<void>
  #connectedEndpoints = ''

  private constructor(program: LineBasedProcess, totalsReported: Promise<void>) {
    this.#program = program
    this.#totalsReported = totalsReported
  }

  /** Starts the echo program in the container's namespace. Resolves once it is ready to answer test packets. */
  static async start(options: EchoClientOptions): Promise<EchoClient> {
    const { everyMs, fullMs } = options.isProbe ? probeIntervals : echoIntervals
    const totalsReported = Promise.withResolvers<void>()
    const command = [compileEchoProgram(), 'serve', options.self, everyMs, fullMs, options.mtu].map(
      String,
    )
    const program = await LineBasedProcess.startInNamespace(options.namespace, command, (words) => {
      if (words[0] === 'summed') totalsReported.resolve()
      else options.report(toLogLine(words, options))
    })
    return new EchoClient(program, totalsReported.promise)
  }

  /**
   * Maintains a TCP connection from `own` to `peer`, and reconnects if either address changes. An undefined address
   * closes the connection.
   */
  connect(own: string | undefined, peer: string | undefined): void {
    const ends = own && peer ? `${own} ${peer}` : ''
    if (ends !== this.#connectedEndpoints)
      this.#program.send(ends === '' ? 'stream' : `stream ${peer}`)
    this.#connectedEndpoints = ends
  }

  /** Sets the address to which echo requests for host number `peer` are sent. */
  setPeerAddress(peer: number, address: string): void {
    this.#program.send(`to ${peer} ${address}`)
  }

  removePeer(peer: number): void {
    this.#program.send(`drop ${peer}`)
  }

  /** Asks the echo program for its packet totals. Resolves once it has reported them at least once. */
  async reportTotals(): Promise<void> {
    this.#program.send('sum')
    await Promise.race([this.#totalsReported, this.#program.closed])
  }

  stop(): Promise<void> {
    return this.#program.stop()
  }
}

function toLogLine(
  [what, ...words]: readonly string[],
  { self, tcpPeer, isProbe }: EchoClientOptions,
): ChaosLogLine {
  if (what === 'moved') return { type: 'moved', from: self, to: tcpPeer, count: Number(words[0]) }
  if (what === 'stalled' || what === 'broken' || what === 'disordered') {
    const [fromMs, toMs] = words.map(Number) as [number, number]
    return {
      type: 'stream',
      from: self,
      to: tcpPeer,
      kind: what,
      fromMs,
      toMs,
      why: words[2] ?? '-',
    }
  }
  if (what === 'dropped') return { type: 'dropped', host: self, count: Number(words[0]) }
  const to = Number(words[0])
  if (what === 'total') {
    const [sent, good, worstMs] = words.slice(1).map(Number) as [number, number, number]
    return { type: 'echoes', from: self, to, isProbe, sent, good, worstMs }
  }
  const [, kind = '', first, last, count, detail = '-'] = words
  return {
    type: 'lost',
    from: self,
    to,
    kind: kind.replace('full-', '') as PacketLossKind,
    isFull: kind.startsWith('full-'),
    isProbe,
    firstMs: Number(first),
    lastMs: Number(last),
    count: Number(count),
    detail: detail.replace('::ffff:', ''),
  }
}
