/**
 * Builds the lab's network. Each host is a network namespace, and hosts are connected by one switch or by several LANs
 * around a router.
 */

import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { LabHost } from './host.ts'
import { addNamespace, ip } from './iproute.ts'
import { removeNamespaces } from './leftovers.ts'
import { registerCleanup } from './run-with-cleanup.ts'

export interface LabOptions {
  /** Prefix of all namespaces, so that labs with different names do not interfere. */
  readonly name: string
  /**
   * The first three octets of the first host's address: `10.0.1` numbers the hosts from 10.0.1.71 upwards. The LAN is
   * a /16.
   */
  readonly lan?: string
}

export class Lab {
  readonly name: string
  readonly directory: string
  readonly hosts: LabHost[] = []
  readonly #lan: string
  readonly #switch: string
  #cleanup: (() => Promise<void>) | undefined

  constructor({ name, lan = '10.0.1' }: LabOptions) {
    this.name = name
    this.directory = join(tmpdir(), name)
    this.#lan = lan
    this.#switch = `${name}-switch`
  }

  /** Cleans up after any earlier run, and creates the switch. */
  async up(): Promise<void> {
    await this.#remove()
    this.#cleanup = registerCleanup(() => this.#remove())
    await addNamespace(this.#switch)
    await ip(`-n ${this.#switch} link add br0 type bridge`)
    await ip(`-n ${this.#switch} link set br0 up`)
  }

  /** Adds the LAN 10.N.0.0/24 and fd00:N::/64. The switch then acts as a router. */
  async addLan(number: number): Promise<void> {
    const link = `br${number}`
    await ip(`-n ${this.#switch} link add ${link} type bridge`)
    await ip(`-n ${this.#switch} link set ${link} up`)
    await ip(`-n ${this.#switch} addr add 10.${number}.0.1/24 dev ${link}`)
    await ip(`-n ${this.#switch} addr add fd00:${number}::1/64 dev ${link} nodad`)
    await ip(
      `netns exec ${this.#switch} sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1`,
    )
  }

  /**
   * Moves the host to LAN number `lan` and sets its addresses and default routes. Resolves with the new IPv4 address.
   */
  async moveToLan(host: LabHost, lan: number): Promise<string> {
    const number = 71 + this.hosts.indexOf(host)
    const address = `10.${lan}.0.${number}`
    const inside = `-n ${host.namespace}`
    await ip(`${inside} addr flush dev eth0 scope global`)
    await host.reconnect(`br${lan}`)
    await ip(`${inside} addr add ${address}/24 dev eth0`)
    await ip(`${inside} addr add fd00:${lan}::${number}/64 dev eth0 nodad`)
    await ip(`${inside} route replace default via 10.${lan}.0.1`)
    await ip(`${inside} -6 route replace default via fd00:${lan}::1`)
    return address
  }

  /** Adds a host without an agent. */
  async addHost(name = `h${this.hosts.length + 1}`): Promise<LabHost> {
    const number = this.hosts.length + 1
    const namespace = `${this.name}-${name}`
    const address = this.#addressOf(number)
    await addNamespace(namespace)
    await ip(`-n ${this.#switch} link add p-${name} type veth peer name eth0 netns ${namespace}`)
    await ip(`-n ${this.#switch} link set p-${name} master br0 up`)
    await ip(`-n ${namespace} link set eth0 up`)
    await ip(`-n ${namespace} addr add ${address}/16 dev eth0`)
    const directory = join(this.directory, name)
    const host = new LabHost({
      name,
      namespace,
      address,
      port: `p-${name}`,
      switch: this.#switch,
      directory,
    })
    this.hosts.push(host)
    return host
  }

  #addressOf(number: number): string {
    const [first, second, third = 0] = this.#lan.split('.').map(Number)
    const perBlock = 180
    const block = Math.floor((number - 1) / perBlock)
    return `${first}.${second}.${third + block}.${71 + ((number - 1) % perBlock)}`
  }

  /**
   * Kills all processes in the lab's namespaces and removes the namespaces, including any that a killed run left
   * behind.
   */
  down(): Promise<void> {
    return this.#cleanup?.() ?? this.#remove()
  }

  async #remove(): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.stopAll()))
    await removeNamespaces(`${this.name}-`)
    this.hosts.length = 0
    await rm(this.directory, { recursive: true, force: true })
  }
}
