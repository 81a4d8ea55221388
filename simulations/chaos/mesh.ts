/**
 * Generates the test traffic of a chaos run: echoes between all containers, probes to unused addresses, and a TCP
 * connection from each host's container to the next host's.
 */

import { parsePrefix } from '../../src/core/ip/prefix.ts'
import type { ChaosHost } from './chaos-host.ts'
import { EchoClient } from './echoes.ts'
import { type ChaosLogLine, hostNumberForUnclaimedSubnet } from './evaluation/record.ts'
import { LeaseChecker } from './lease-book.ts'

/**
 * Subnets near the end of the default pool, for testing what happens to packets sent to an unused address. The test
 * uses the first of them that no host has claimed.
 */
const freePrefixes = ['172.31.248.0/22', '172.31.244.0/22', '172.31.240.0/22']

interface Ends {
  readonly echoes: EchoClient
  readonly probes: EchoClient
  readonly book: LeaseChecker
}

export class TrafficMesh {
  readonly #hosts: readonly ChaosHost[]
  readonly #mtu: number
  readonly #report: (line: ChaosLogLine) => void
  readonly #ends = new Map<ChaosHost, Ends>()
  #isOver = false

  constructor(hosts: readonly ChaosHost[], mtu: number, report: (line: ChaosLogLine) => void) {
    this.#hosts = hosts
    this.#mtu = mtu
    // Ignore losses during shutdown, because the echo programs do not all stop at the same time.
    this.#report = (line) => {
      if (!this.#isOver || line.type === 'moved') report(line)
    }
  }

  /**
   * Starts the test containers and the traffic between them. Also sends probes to a subnet that no host has claimed.
   * `claims` lists the claimed subnets.
   */
  async start(claims: readonly string[]): Promise<void> {
    const report = this.#report
    await Promise.all(this.#hosts.map((host) => this.#add(host)))
    for (const host of this.#hosts) this.sendAll(host)
    const prefix = freePrefixes.find((each) => !claims.includes(each)) ?? ''
    const network = parsePrefix(prefix)?.text.split('/')[0]?.replace(/0$/, '9')
    report({ type: 'free', prefix })
    if (network)
      for (const { probes } of this.#ends.values())
        probes.towards(hostNumberForUnclaimedSubnet, network)
  }

  async #add(host: ChaosHost): Promise<void> {
    const { number: self, guest, prober } = host
    const report = this.#report
    await guest.create()
    await prober.create()
    const options = { self, next: this.#next(host).number, mtu: this.#mtu, report }
    this.#ends.set(host, {
      echoes: await EchoClient.start({ ...options, namespace: guest.namespace, isProbe: false }),
      probes: await EchoClient.start({ ...options, namespace: prober.namespace, isProbe: true }),
      book: new LeaseChecker(host, report),
    })
    await host.attachContainers()
  }

  /**
   * Starts test packets (echoes) in both directions between this host and every other host. If this host's container
   * has no address, the other hosts stop sending to it instead.
   */
  sendAll(host: ChaosHost): void {
    const own = this.#ends.get(host)
    for (const [other, { echoes, probes }] of this.#ends) {
      if (other === host) continue
      for (const sender of [echoes, probes]) {
        if (host.guest.address) sender.towards(host.number, host.guest.address)
        else sender.leave(host.number)
      }
      if (!other.guest.address) continue
      for (const sender of [own?.echoes, own?.probes]) {
        sender?.towards(other.number, other.guest.address)
      }
    }
    for (const [from, { echoes }] of this.#ends) {
      echoes.connect(from.guest.address, this.#next(from).guest.address)
    }
  }

  /** Stops expecting the host's earlier leases. Call it when the host's agent loses its stored state. */
  forgetLeases(host: ChaosHost): void {
    this.#ends.get(host)?.book.forget()
  }

  async checkLeases(atMs: number): Promise<void> {
    for (const { book } of this.#ends.values()) await book.check(atMs)
  }

  /** Makes the echo clients in all test containers log their packet totals, and waits until they have. */
  async sum(): Promise<void> {
    for (const { echoes, probes } of this.#ends.values()) {
      await echoes.sum()
      await probes.sum()
    }
  }

  async stop(): Promise<void> {
    this.#isOver = true
    for (const { echoes, probes, book } of this.#ends.values()) {
      await book.stop()
      await Promise.all([echoes.stop(), probes.stop()])
    }
    this.#ends.clear()
  }

  #next({ number }: ChaosHost): ChaosHost {
    return this.#hosts[(number + 1) % this.#hosts.length] as ChaosHost
  }
}
