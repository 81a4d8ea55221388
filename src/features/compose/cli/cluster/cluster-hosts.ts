/** Connects to the hosts of the cluster, each once. */

import { isatty } from 'node:tty'
import { CommandError } from '../../../../cli/session.ts'
import { compareStrings } from '../../../../core/text/compare-strings.ts'
import { toPrintable } from '../../../../core/text/printable.ts'
import { CodedError, errorMessageOf } from '../../../../ports/errors.ts'
import { SerialQueue } from '../../../../ports/serial-queue.ts'
import type { PeerInfo } from '../../../../wire/proto/starling.ts'
import { isNamed } from '../../core/plan/constraints.ts'
import { ComposeExit } from '../docker-compose.ts'
import type { CommandContext } from '../findings.ts'
import type { Host } from '../host.ts'
import { printNotice } from '../notice.ts'
import { connectHost } from '../ssh/connect.ts'

export interface ClusterNode {
  readonly id: string
  readonly name: string
  /** The names by which a file or the operator may call it. */
  readonly names: readonly string[]
  readonly address: string | undefined
  readonly isSelf: boolean
}

/** By default, the sshd of a jump host begins to refuse at ten logins under way. */
const loginsMax = 8

export class ClusterHosts {
  /** This host comes first, and those that are down come last. */
  readonly nodes: readonly ClusterNode[]
  readonly #home: CommandContext
  readonly #connections: AsyncDisposableStack
  readonly #contexts = new Map<string, Promise<CommandContext>>()
  readonly #lanes = Array.from({ length: loginsMax }, () => new SerialQueue())
  readonly #terminal = new SerialQueue()

  constructor(home: CommandContext, peers: readonly PeerInfo[], connections: AsyncDisposableStack) {
    const rank = ({ self, liveness }: PeerInfo) => (self ? 0 : liveness === 'alive' ? 1 : 2)
    this.nodes = peers
      .toSorted((a, b) => rank(a) - rank(b) || compareStrings(a.name, b.name))
      .map(({ node, name, self, nextHops }) => ({
        id: node,
        name,
        names: self ? [name, home.host.name] : [name],
        address: nextHops[0],
        isSelf: self,
      }))
    this.#home = home
    this.#connections = connections
  }

  nameOf(id: string): string {
    return toPrintable(this.nodes.find((each) => each.id === id)?.name ?? id)
  }

  /** The context's Compose has the terminal. */
  open(id: string): Promise<CommandContext> {
    const opening = this.#contexts.get(id) ?? this.#open(id)
    this.#contexts.set(id, opening)
    return opening
  }

  /** Marks each line of a host's output. */
  prefixOf(id: string, among: readonly string[]): string {
    const width = Math.max(...among.map((each) => this.nameOf(each).length))
    return `${this.nameOf(id).padEnd(width)}  `
  }

  async #open(id: string): Promise<CommandContext> {
    const { compose, agent } = this.#home
    const node = this.nodes.find((each) => each.id === id)
    if (!node) throw new CommandError('host-unreachable', `${id} has left: run the command again`)
    if (node.isSelf) return this.#home
    const lane = this.#lanes[this.#contexts.size % loginsMax] ?? this.#terminal
    const host = await lane.run(() => this.#logIn(node))
    const there = agent.on(host)
    // A host whose agent is down can still show and stop its containers. Only its name then identifies it.
    const status = await there.status().catch(() => undefined)
    if (status ? status.node !== id : !isNamed(node.names, host.name))
      throw new CommandError(
        'host-unreachable',
        `ssh ${node.name} leads to another host, ${status?.name ?? host.name}: give ${node.name} the HostName ${node.address} in ~/.ssh/config`,
      )
    return {
      ...this.#home,
      host,
      agent: there,
      compose: compose.with({ socket: host.dockerSocket }),
    }
  }

  async #logIn({ name, address = '' }: ClusterNode): Promise<Host> {
    // Another host has chosen its name, and ssh may hand that to a ProxyCommand.
    const destination = /^\w[\w.-]*$/.test(name) ? name : address
    const options: string[] = []
    const attempt = (...more: string[]) =>
      connectHost(
        { destination, options: [...options, ...more] },
        this.#connections,
        this.#home.compose.interruption,
      )
    const retryIf = (cause: RegExp, retry: () => Promise<Host>) => (thrown: unknown) =>
      cause.test(errorMessageOf(thrown)) ? retry() : Promise.reject(thrown)
    return attempt('BatchMode=yes')
      .catch(
        retryIf(/Could not resolve hostname/, () => {
          options.push(`HostName=${address}`)
          return attempt('BatchMode=yes')
        }),
      )
      .catch(
        // ssh asks for a password or about a new key, for one host at a time.
        retryIf(isatty(2) ? /Permission denied|Host key verification/ : /(?!)/, () =>
          this.#terminal.run(() => attempt()),
        ),
      )
  }
}

/** Lets a command go on with the other hosts after one has failed, and fails it at the end. */
export class Failures {
  readonly #hosts: ClusterHosts
  #exit: ComposeExit | undefined
  readonly #printed = new Set<string>()

  constructor(hosts: ClusterHosts) {
    this.#hosts = hosts
  }

  async attempt<T>(
    id: string,
    act: (context: CommandContext) => Promise<T>,
  ): Promise<T | undefined> {
    const acting = this.#hosts.open(id).then((context) => {
      context.compose.interruption.throwIfAborted()
      return act(context)
    })
    return acting.catch(naming(this.#hosts.nameOf(id))).catch((thrown) => {
      if (thrown instanceof ComposeExit) this.#exit ??= thrown
      else if (!(thrown instanceof CodedError)) throw thrown
      // It is printed at once, because `logs --follow` may never end.
      else if (!this.#printed.has(id)) printNotice(thrown.message)
      this.#printed.add(id)
      return undefined
    })
  }

  throwAny(): void {
    if (this.#printed.size > 0) throw this.#exit ?? new ComposeExit(1)
  }
}

/** Waits for all, so that nothing goes on behind an error, and then throws the first failure. */
export async function allOrFirstFailure<T>(all: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(all)
  return Promise.all(all)
}

/** Names the host in a failure that does not. */
export const naming =
  (name: string) =>
  (thrown: unknown): never => {
    const hasName = errorMessageOf(thrown)
      .split(/[^\w.-]/)
      .includes(name)
    if (thrown instanceof CodedError && !hasName) thrown.message = `on ${name}, ${thrown.message}`
    throw thrown
  }
