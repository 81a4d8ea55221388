/** Records when the machines of a LAN broadcast ARP requests, as one of them sees it. */

import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import type { LabHost } from '../../../simulations/lab/host.ts'
import { until } from '../../../simulations/lab/poll.ts'
import { stopProcess } from '../../../simulations/lab/programs.ts'

export class ArpRequestLog implements AsyncDisposable {
  readonly #capture: ChildProcess
  /** The kernel's timestamps in seconds, by the sender's MAC address. */
  readonly #timesByMac = new Map<string, number[]>()

  private constructor(capture: ChildProcess) {
    this.#capture = capture
  }

  /** Records the requests whose line in tcpdump's output matches `pattern`. */
  static async start({ namespace }: LabHost, pattern: RegExp): Promise<ArpRequestLog> {
    const tcpdump = 'tcpdump -i eth0 -enl -tt --immediate-mode arp and broadcast'.split(' ')
    const capture = spawn('ip', ['netns', 'exec', namespace, ...tcpdump])
    const log = new ArpRequestLog(capture)
    createInterface({ input: capture.stdout }).on('line', (line) => {
      const [time, mac = ''] = line.split(' ')
      if (pattern.test(line)) log.#timesByMac.set(mac, [...log.#timesOf(mac), Number(time)])
    })
    let output = ''
    capture.stderr.on('data', (text) => {
      output += text
    })
    await until('tcpdump listens', () => output.includes('listening on'))
    return log
  }

  countFrom(mac: string): number {
    return this.#timesOf(mac).length
  }

  peakPerSecondFrom(mac: string): number {
    const times = this.#timesOf(mac)
    return Math.max(
      0,
      ...times.map((from) => times.filter((at) => at >= from && at < from + 1).length),
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await stopProcess(this.#capture, 'SIGKILL')
  }

  #timesOf(mac: string): readonly number[] {
    return this.#timesByMac.get(mac) ?? []
  }
}
