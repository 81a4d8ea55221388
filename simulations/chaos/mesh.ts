/**
 * Generates the test traffic of a chaos run: echoes between all containers, probes to unused addresses, and a TCP
 * connection from each host's container to the next host's.
 */

import { parsePrefix } from '../../src/core/ip/prefix.ts'
import type { ChaosHost } from './chaos-host.ts'
import { EchoClient } from './echo-client.ts'
import { type ChaosLogLine, nonexistentHostNumber } from './evaluation/log-line.ts'
import { LeaseChecker } from './lease-checker.ts'

/**
 * Subnets near the end of the default pool, for testing what happens to packets sent to an unused address. The test
 * uses the first of them that no host has claimed.
 */
const freePrefixes = ['172.31.248.0/22', '172.31.244.0/22', '172.31.240.0/22']

interface HostTrafficClients {
  readonly echoes: EchoClient
  readonly probes: EchoClient
  readonly leaseChecker: LeaseChecker
}

export class FullMeshTrafficGenerator {
  readonly #hosts: readonly ChaosHost[]
  readonly #mtu: number
  readonly #report: (line: ChaosLogLine) => void
  readonly #clientsByHost = new Map<ChaosHost, HostTrafficClients>()
  #isStopping = false

  constructor(hosts: readonly ChaosHost[], mtu: number, report: (line: ChaosLogLine) => void) {
    this.#hosts = hosts
    this.#mtu = mtu
    // Ignore losses during shutdown, because the echo programs do not all stop at the same time.
    this.#report = (line) => {
      if (!this.#isStopping || line.type === 'moved') report(line)
    }
  }

  /**
   * Starts the test containers and the traffic between them. Also sends probes to a subnet that no host has claimed.
   * `claims` lists the claimed subnets.
   */
  async start(claims: readonly string[]): Promise<void> {
    const report = this.#report
    await Promise.all(this.#hosts.map((host) => this.#addHost(host)))
    for (const host of this.#hosts) this.updateTargets(host)
    const prefix = freePrefixes.find((each) => !claims.includes(each)) ?? ''
    const network = parsePrefix(prefix)?.text.split('/')[0]?.replace(/0$/, '9')
    report({ type: 'free', prefix })
    if (network)
      for (const { probes } of this.#clientsByHost.values())
        probes.setPeerAddress(nonexistentHostNumber, network)
  }

  async #addHost(host: ChaosHost): Promise<void> {
    const { number: self, echoContainer, probeContainer } = host
    const report = this.#report
    await echoContainer.create()
    await probeContainer.create()
    const options = { self, tcpPeer: this.#nextHost(host).number, mtu: this.#mtu, report }
    this.#clientsByHost.set(host, {
      echoes: await EchoClient.start({
        ...options,
        namespace: echoContainer.namespace,
        isProbe: false,
      }),
      probes: await EchoClient.start({
        ...options,
        namespace: probeContainer.namespace,
        isProbe: true,
      }),
      leaseChecker: new LeaseChecker(host, report),
    })
    await host.attachContainers()
  }

  /**
   * Starts test packets (echoes) in both directions between this host and every other host. If this host's container
   * has no address, the other hosts stop sending to it instead.
   */
  updateTargets(host: ChaosHost): void {
    const own = this.#clientsByHost.get(host)
    for (const [other, { echoes, probes }] of this.#clientsByHost) {
      if (other === host) continue
      for (const sender of [echoes, probes]) {
        if (host.echoContainer.address)
          sender.setPeerAddress(host.number, host.echoContainer.address)
        else sender.removePeer(host.number)
      }
      if (!other.echoContainer.address) continue
      for (const sender of [own?.echoes, own?.probes]) {
        sender?.setPeerAddress(other.number, other.echoContainer.address)
      }
    }
    for (const [from, { echoes }] of this.#clientsByHost) {
      echoes.connect(from.echoContainer.address, this.#nextHost(from).echoContainer.address)
    }
  }

  /** Stops expecting the host's earlier leases. Call it when the host's agent loses its stored state. */
  forgetLeases(host: ChaosHost): void {
    this.#clientsByHost.get(host)?.leaseChecker.forget()
  }

  async checkLeases(atMs: number): Promise<void> {
    for (const { leaseChecker } of this.#clientsByHost.values()) await leaseChecker.check(atMs)
  }

  /** Makes the echo clients in all test containers log their packet totals, and waits until they have. */
  async reportTotals(): Promise<void> {
    for (const { echoes, probes } of this.#clientsByHost.values()) {
      await echoes.reportTotals()
      await probes.reportTotals()
    }
  }

  async stop(): Promise<void> {
    this.#isStopping = true
    for (const { echoes, probes, leaseChecker } of this.#clientsByHost.values()) {
      await leaseChecker.stop()
      await Promise.all([echoes.stop(), probes.stop()])
    }
    this.#clientsByHost.clear()
  }

  #nextHost({ number }: ChaosHost): ChaosHost {
    return this.#hosts[(number + 1) % this.#hosts.length] as ChaosHost
  }
}
