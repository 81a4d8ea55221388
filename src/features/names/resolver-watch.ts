/** Checks that the resolver answers. Where no service manager runs one, it starts the resolver if none runs. */

import { spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { existsSync, statSync } from 'node:fs'
import { createServer, type Socket } from 'node:net'
import { extname, join } from 'node:path'
import { createInterface } from 'node:readline'
import packet from 'dns-packet'
import { clusterNameserverByFamily } from '../../core/addresses/dns-names.ts'
import type { Address } from '../../core/ip/address.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import {
  dnsListenPort as port,
  type ResolverStatus,
  resolverIdVariable,
  statusName,
} from './core/files.ts'
import { sendQuery } from './exchange.ts'
import { isResolverManaged } from './feature.ts'

const isBundled = extname(import.meta.filename) !== '.ts'
const dist = join(import.meta.dirname, isBundled ? '.' : '../../../dist')
const program = isBundled
  ? join(dist, 'resolver.cjs')
  : join(import.meta.dirname, 'resolver/main.ts')
const holder = join(dist, 'native', `linux-${process.arch}`, 'starling-holder')
/** starling.ts gives the reasons for these. */
const nodeFlags = ['--max-semi-space-size=1', '--v8-pool-size=1']

const statusQuery = packet.encode({ questions: [{ name: statusName, type: 'TXT', class: 'CH' }] })
const answerTimeoutMs = 1_000
/** A resolver that is starting on a busy host may miss the first checks. */
const silentMsMax = 5_000

export class ResolverWatch {
  /** Identifies the resolver that should run: by its program's version, and its addresses. */
  id: string | undefined
  status: ResolverStatus | undefined
  /** True while another program has the port. */
  isBlocked = false
  readonly #context: Pick<DaemonContext, 'clock' | 'log' | 'deliver'>
  readonly #directory: string
  readonly #report: (reason: string | undefined) => void
  #gateways: readonly Address[] = []
  #answeredAt: number | undefined
  #startedId: string | undefined
  #announced = ''

  constructor(context: DaemonContext, directory: string) {
    this.#context = context
    this.#directory = directory
    const condition = { code: 'dns-failed', subject: `port ${port}` } as const
    this.#report = createProblemReporter(context.reportProblem, condition)
  }

  /** Takes the first gateway of each family. A service manager cannot know these, and binds the cluster's addresses. */
  setGateways(gateways: readonly Address[]): void {
    const texts = gateways.map(({ text }) => text).join()
    if (texts === this.#gateways.map(({ text }) => text).join()) return
    this.#gateways = gateways
    this.id = isResolverManaged ? '' : `${statSync(program).mtimeMs} ${texts}`
    // A resolver of our own must have its sockets first, or the host would refuse the queries.
    if (isResolverManaged) this.#announceListeners()
  }

  /** Needs `self.json` with the present `id`, without which a new resolver would end at once. */
  async check(): Promise<void> {
    const { clock } = this.#context
    const [gateway] = this.#gateways
    if (!gateway) return
    this.#answeredAt ??= clock.now()
    if (!this.status && !isResolverManaged && !(await this.#findBindError('alone'))) this.#start()
    this.status = await this.#ask(gateway)
    if (this.status) this.#answeredAt = clock.now()
    const isOutdated = this.status && this.status.resolver !== this.id
    if (isOutdated && !isResolverManaged && this.#startedId !== this.id) this.#start()
    // Our own sockets share their port, so only another program's prevent this.
    const error = this.status ? undefined : await this.#findBindError('shared')
    const isBlocked = error?.code === 'EADDRINUSE'
    this.isBlocked = isBlocked
    this.#announceListeners()
    // A bridge without its address is another problem.
    if (error) this.#answeredAt = clock.now()
    const isSilent = clock.now() - this.#answeredAt > silentMsMax
    if (isBlocked) this.#report(`cannot listen on ${error.address} (${error.code})`)
    else this.#report(isSilent ? 'the resolver does not answer' : undefined)
  }

  #announceListeners(): void {
    const listeners = (this.isBlocked ? [] : this.#gateways).map((each) =>
      isResolverManaged ? clusterNameserverByFamily[each.family] : each,
    )
    const texts = JSON.stringify(listeners.map(({ text }) => text))
    if (texts !== this.#announced)
      this.#context.deliver({ type: 'dns-listeners-changed', listeners })
    this.#announced = texts
  }

  async #ask({ text: host }: Address): Promise<ResolverStatus | undefined> {
    const { clock } = this.#context
    const exchange = sendQuery(statusQuery, { host, port: 53 }, 'udp')
    const cancel = clock.schedule(clock.now() + answerTimeoutMs, exchange.close)
    const response = await exchange.response.finally(cancel)
    try {
      const [record] = (response && packet.decode(response).answers) ?? []
      const status = record?.type === 'TXT' && JSON.parse([record.data].flat().join(''))
      return Array.isArray(status?.down) ? status : undefined
    } catch {
      // Without our rules, another program on port 53 gets the query.
      return undefined
    }
  }

  async #findBindError(mode: 'alone' | 'shared') {
    const reusePort = mode === 'shared'
    for (const { family, text: address } of this.#gateways) {
      const udp = createSocket({ type: `udp${family}`, reusePort }).bind(port, address)
      const tcp = createServer().listen({ port, host: address, reusePort })
      const results = await Promise.allSettled([udp, tcp].map((each) => once(each, 'listening')))
      for (const each of [udp, tcp]) each.close()
      const failed = results.find((each) => each.status === 'rejected')
      if (failed) return { address, code: errorCodeOf(failed.reason) }
    }
    return undefined
  }

  /** Without a compiler there is no holder, and the queries during a restart of the resolver are lost. */
  #start(): void {
    const { log } = this.#context
    this.#startedId = this.id
    const addresses = this.#gateways.map(({ text }) => text)
    const command = [process.execPath, ...nodeFlags, program, this.#directory, ...addresses]
    const [file = '', ...words] = existsSync(holder)
      ? [holder, ...addresses, '--', ...command]
      : command
    // The agent's own environment may hold the cluster's key.
    const env = { MALLOC_ARENA_MAX: '1', MALLOC_TOP_PAD_: '65536', [resolverIdVariable]: this.id }
    const child = spawn(file, words, { env, detached: true, stdio: ['ignore', 'ignore', 'pipe'] })
    child.on('error', ({ message }) => log.warn(`cannot start the resolver: ${message}`)).unref()
    createInterface((child.stderr as Socket).unref()).on('line', (line) =>
      log.warn(`resolver: ${line}`),
    )
  }
}
