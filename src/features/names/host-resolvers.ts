/**
 * Tracks the host's DNS resolvers. The agent forwards queries to them. While the agent is down, the kernel sends
 * containers' queries straight to them.
 */

import { readFile } from 'node:fs/promises'
import { isIP } from 'node:net'
import { readLinkNames } from '../../api/link-names.ts'
import { type Address, isLoopback, parseAddress } from '../../core/ip/address.ts'
import type { AgentEvent } from '../../core/vocabulary/event.ts'
import { hostPath } from '../../ports/host-path.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { decodeText } from '../../wire/files/text.ts'
import type { DnsForwarder } from './dns-forwarder.ts'
import { parseResolvConf, type ResolvConf, resolvConfPath } from './resolv-conf.ts'

/** The maximum number of resolvers taken from resolv.conf, the same as in the C library. */
const resolversMax = 3
/** The C library's default if resolv.conf lists no resolver. */
const defaultResolver = '127.0.0.1'

type ResolvConfReader = (path: string) => Promise<ResolvConf | undefined>

export class HostResolvers {
  readonly #forwarder: Pick<DnsForwarder, 'updateResolvers' | 'usableResolvers'>
  readonly #configuredResolvers: readonly string[] | undefined
  readonly #deliver: (event: AgentEvent) => void
  readonly #read: ResolvConfReader
  readonly #reportProblem: (reason: string | undefined) => void
  #resolvConf: ResolvConf = { nameservers: [], search: [], options: {} }
  #reportedFallbacks = ''

  /**
   * `configuredResolvers` lists the upstream DNS servers from the agent's configuration. If it is undefined, the
   * servers in resolv.conf are used.
   */
  constructor(
    forwarder: Pick<DnsForwarder, 'updateResolvers' | 'usableResolvers'>,
    configuredResolvers: readonly Address[] | undefined,
    deliver: (event: AgentEvent) => void,
    read: ResolvConfReader = readResolvConf,
  ) {
    this.#read = read
    this.#forwarder = forwarder
    this.#configuredResolvers = configuredResolvers?.map(({ text }) => text)
    this.#deliver = deliver
    this.#reportProblem = createProblemReporter(
      (report) => deliver({ type: 'problem-reported', report }),
      {
        code: 'dns-no-resolver',
        subject: configuredResolvers ? 'dnsResolver' : resolvConfPath,
      },
    )
  }

  get searchDomains(): readonly string[] {
    return this.#resolvConf.search
  }

  /**
   * Rereads resolv.conf and updates the upstream DNS servers. Skips the agent's own addresses (`isAgentAddress`),
   * which the file may list so that the host can resolve container names.
   */
  async refresh(isAgentAddress: (address: Address) => boolean): Promise<void> {
    // Keep the previous contents if the file is missing, as it briefly is while some programs replace it.
    this.#resolvConf = (await this.#read(resolvConfPath)) ?? this.#resolvConf
    const { nameservers, options } = this.#resolvConf
    const fromResolvConf = nameservers
      .filter((text) => isIP(withoutZone(text)))
      .slice(0, resolversMax)
    const listed =
      this.#configuredResolvers ?? (fromResolvConf.length > 0 ? fromResolvConf : [defaultResolver])
    const others = listed.filter((text) => !parseUniqueAddresses([text]).some(isAgentAddress))
    // Ignore the options in resolv.conf if the resolvers come from the `dnsResolver` setting instead.
    this.#forwarder.updateResolvers(
      await Promise.all(others.map(withZoneName)),
      this.#configuredResolvers ? {} : options,
    )
    const { usableResolvers } = this.#forwarder
    if (usableResolvers.length > 0 || listed.length === 0) this.#reportProblem(undefined)
    else if (others.length === 0) this.#reportProblem('lists only the agent itself')
    else if (!this.#configuredResolvers && fromResolvConf.length === 0)
      this.#reportProblem('lists no resolver')
    else this.#reportProblem(`lists only resolvers that do not answer (${others.join(', ')})`)
    const ranked = await Promise.all(
      parseUniqueAddresses([...usableResolvers, ...others]).map((each) =>
        expandStubResolver(each, this.#read),
      ),
    )
    this.#reportFallbacks(
      ranked.flat().filter((each) => !isLoopback(each) && !isAgentAddress(each)),
    )
  }

  #reportFallbacks(ranked: readonly Address[]): void {
    const fallbacks = [4, 6].flatMap((v) => ranked.find(({ family }) => family === v) ?? [])
    const texts = fallbacks.map(({ text }) => text).join()
    if (texts === this.#reportedFallbacks) return
    this.#reportedFallbacks = texts
    this.#deliver({ type: 'resolvers-changed', fallbacks })
  }
}

/** Replaces a stub resolver on loopback with its upstreams, because the kernel cannot forward packets to loopback. */
async function expandStubResolver(resolver: Address, read: ResolvConfReader): Promise<Address[]> {
  if (!isLoopback(resolver)) return [resolver]
  const upstreams = /^127\.0\.0\.5[34]$/.test(resolver.text)
    ? '/run/systemd/resolve/resolv.conf'
    : '/run/NetworkManager/no-stub-resolv.conf'
  return parseUniqueAddresses((await read(upstreams))?.nameservers ?? [])
}

const withoutZone = (text: string): string => text.replace(/(?<=:.*)%.*/, '')

/** Converts a numeric IPv6 zone to an interface name. The C library accepts both forms, but Node accepts only names. */
async function withZoneName(text: string): Promise<string> {
  const [, address, zone = ''] = /^(.*)%(\d+)$/.exec(text) ?? []
  if (!address) return text
  const names = await readLinkNames()
  const name = [...names.values()].includes(zone) ? zone : names.get(Number(zone))
  return `${address}%${name ?? zone}`
}

/** Parses and deduplicates addresses, dropping any with an IPv6 zone. */
const parseUniqueAddresses = (texts: readonly string[]): Address[] =>
  [...new Set(texts)].flatMap((text) => parseAddress(text) ?? [])

/** A container's copy of the file goes stale. It is used only if the host's file links to where the agent cannot see. */
const readResolvConf: ResolvConfReader = (path) =>
  readFile(hostPath(path))
    .catch(() => readFile(path))
    .then(
      (bytes) => parseResolvConf(decodeText(bytes)),
      () => undefined,
    )
