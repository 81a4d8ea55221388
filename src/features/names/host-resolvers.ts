/** Follows the host's DNS resolvers, to which ours forwards the names outside the cluster. */

import { readFile } from 'node:fs/promises'
import { isIP } from 'node:net'
import { readLinkNames } from '../../api/link-names.ts'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import { hostPath } from '../../ports/host-path.ts'
import * as file from '../../wire/files/resolv-conf.ts'
import { decodeText } from '../../wire/files/text.ts'
import type { Upstream } from './core/files.ts'

/** As in the C library. */
const resolversMax = 3
const defaultResolver = '127.0.0.1'

export class HostResolvers {
  upstream: Upstream = { servers: [] }
  readonly #configured: readonly string[] | undefined
  readonly #read: () => Promise<file.ResolvConf | undefined>
  #resolvConf: file.ResolvConf = { nameservers: [], search: [], options: [] }

  /** `configured` takes the place of the servers and options in resolv.conf. */
  constructor(configured: readonly Address[] | undefined, read = readResolvConf) {
    this.#configured = configured?.map(({ text }) => text)
    this.#read = read
  }

  get searchDomains(): readonly string[] {
    return this.#resolvConf.search
  }

  /** The file may list our own addresses, so that the host can resolve container names. */
  async refresh(own: readonly string[]): Promise<void> {
    // The file is briefly missing while some programs replace it.
    this.#resolvConf = (await this.#read()) ?? this.#resolvConf
    const listed = this.#configured ?? (this.#inFile.length > 0 ? this.#inFile : [defaultResolver])
    const others = listed.filter((text) => !own.includes(parseAddress(text)?.text ?? ''))
    const servers = await Promise.all(others.map(withZoneName))
    const options = file.parseResolverOptions(this.#resolvConf.options)
    this.upstream = { servers, ...(!this.#configured && options) }
  }

  /** Says why outside names fail while the servers in `down` do not answer. */
  explainFailure(down: readonly string[]): string | undefined {
    const { servers } = this.upstream
    if (servers.some((each) => !down.includes(each)) || this.#configured?.length === 0)
      return undefined
    if (servers.length === 0) return "lists only starling's own resolver"
    if (!this.#configured && this.#inFile.length === 0) return 'lists no resolver'
    return `lists only resolvers that do not answer (${servers.join(', ')})`
  }

  get #inFile(): string[] {
    const isAddress = (text: string) => isIP(text.replace(/(?<=:.*)%.*/, ''))
    return this.#resolvConf.nameservers.filter(isAddress).slice(0, resolversMax)
  }
}

/** Converts a numeric IPv6 zone to an interface name. The C library accepts both forms, but Node accepts only names. */
async function withZoneName(text: string): Promise<string> {
  const [, address, zone = ''] = /^(.*)%(\d+)$/.exec(text) ?? []
  if (!address) return text
  const names = await readLinkNames()
  const name = [...names.values()].includes(zone) ? zone : names.get(Number(zone))
  return `${address}%${name ?? zone}`
}

/** A container's copy of the file goes stale. It is used only if the host's file links to where the agent cannot see. */
const readResolvConf = (): Promise<file.ResolvConf | undefined> =>
  readFile(hostPath(file.resolvConfPath))
    .catch(() => readFile(file.resolvConfPath))
    .then(
      (bytes) => file.parseResolvConf(decodeText(bytes)),
      () => undefined,
    )
