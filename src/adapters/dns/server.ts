/** Runs the DNS server at this host's gateways, and follows them and resolv.conf. */

import { readFile } from 'node:fs/promises'
import { isIP } from 'node:net'
import { parseResolvConf } from '../../config/files/resolv-conf.ts'
import { writtenText } from '../../config/files/text.ts'
import type { Trouble } from '../../core/event.ts'
import type { Address } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { domain } from '../../core/names/naming.ts'
import { repeat } from '../../ports/clock.ts'
import type { DnsServer } from '../../ports/dns.ts'
import type { Operator } from '../../ports/operator.ts'
import { codeOf } from '../../ports/thrown.ts'
import { troubleReporter } from '../../ports/trouble-reporter.ts'
import { Forwarder } from './forwarder.ts'
import { listen } from './listener.ts'
import { NameResponder, type ResponderParts } from './responder.ts'

export interface DnsOptions extends Pick<ResponderParts, 'names' | 'clock' | 'isUnnamed'> {
  readonly operator: Pick<Operator, 'view' | 'watch'>
  readonly resolvConf: string
  readonly tell: (trouble: Trouble) => void
}

const port = 53
const followMs = 1_000
/** As in the C library. */
const resolversMax = 3

export async function serveDns(options: DnsOptions): Promise<DnsServer> {
  const { operator, clock, resolvConf } = options
  const view = operator.view()
  const forwarder = new Forwarder(clock, port)
  const responder = new NameResponder({ ...options, view, forwarder })
  const trouble = troubleReporter(options.tell, { code: 'dns-failed', subject: `port ${port}` })
  /** By gateway: how to close its sockets, or why it has none. */
  const listeners = new Map<string, (() => void) | string>()
  let search: readonly string[] = []

  // Containers in a lost subnet still ask its gateway.
  const gateways = (): Map<string, Address> => {
    const subnets = [...view.ipam.subnets.map(({ prefix }) => prefix)]
    for (const { lease } of view.kept) subnets.push(lease.subnet)
    return new Map(subnets.map(gatewayOf).map((gateway) => [gateway.text, gateway]))
  }

  const listenAt = async (wanted: ReadonlyMap<string, Address>): Promise<void> => {
    for (const [text, close] of listeners) {
      if (wanted.has(text)) continue
      if (typeof close === 'function') close()
      listeners.delete(text)
    }
    for (const [text, gateway] of wanted) {
      if (typeof listeners.get(text) === 'function') continue
      listeners.set(text, await listen(gateway, port, responder).catch(codeOf))
    }
    const [failed] = [...listeners].filter(([, state]) => isFailure(state))
    trouble(failed && `cannot listen on ${failed[0]} (${failed[1]})`)
  }
  let listening = Promise.resolve()
  const follow = (wanted = gateways): Promise<void> => {
    listening = listening.then(() => listenAt(wanted()))
    return listening
  }

  const readResolvers = async (): Promise<void> => {
    // The file is missing for a moment while some programs replace it.
    const text = await readFile(resolvConf).then(writtenText, () => undefined)
    if (text === undefined) return
    const found = parseResolvConf(text)
    const written = found.nameservers.filter(isIP).slice(0, resolversMax)
    // A host may list its own gateway, to look up containers.
    const own = gateways()
    forwarder.resolvers = written.length > 0 ? written.filter((one) => !own.has(one)) : [loopback]
    search = found.search
  }
  forwarder.resolvers = [loopback]

  const stopWatching = operator.watch(({ code }) => {
    if (code === 'bridge-configured') void follow()
  })
  const following = repeat(clock, async () => {
    await readResolvers()
    await follow()
    return followMs
  })
  await following.first
  return {
    settingsFor(leases) {
      const all = new Set(leases.map(({ subnet }) => gatewayOf(subnet).text))
      const nameservers = [...all].filter((gateway) => !isFailure(listeners.get(gateway)))
      if (nameservers.length === 0) return undefined
      return { nameservers, search: [...new Set([domain, ...search])] }
    },
    async close() {
      stopWatching()
      await following.stop()
      await follow(() => new Map())
      forwarder.close()
    },
  }
}

/** Where the C library looks if resolv.conf names no resolver. */
const loopback = '127.0.0.1'

/** A gateway that is not on the bridge yet soon will be, or the bridge has its own problem. */
const isFailure = (state: unknown): boolean =>
  typeof state === 'string' && state !== 'EADDRNOTAVAIL'
