/** Implements Docker's remote IPAM protocol. Requests from Docker are checked like any other input. */

import { containerDnsNames, toDnsNames } from '../../core/addresses/dns-names.ts'
import type { ContainerAttachment, Lease, LeaseRequest } from '../../core/addresses/lease.ts'
import type { Workload } from '../../core/addresses/workload.ts'
import { type Address, type Family, parseAddress } from '../../core/ip/address.ts'
import { containsAddress, type Prefix, parsePrefix } from '../../core/ip/prefix.ts'
import type { NeighbourQuery } from '../../core/kernel/route.ts'
import type { CommandResult } from '../../core/vocabulary/effect.ts'
import type { SubnetView } from '../../core/vocabulary/view.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import { type Clock, pollUntil, sleep } from '../../ports/clock.ts'
import { asObject, type JsonObject } from '../../wire/files/foreign-json.ts'
import { parseJson } from '../../wire/files/json.ts'
import type { ContainerStartGate } from '../offers.ts'

/** Probes addresses on the bridge, and returns those that do not respond. */
export type UnresponsiveAddressFinder = (
  queries: readonly NeighbourQuery[],
) => Promise<readonly Address[]>

/** Handles one request from Docker. Rejects with an `IpamDriverError` on failure. */
export type IpamDriverHandler = (body: JsonObject) => Promise<object>

export interface IpamDriverDeps {
  readonly agentControl: AgentControl
  readonly findUnresponsive: UnresponsiveAddressFinder
  readonly clock: Clock
  readonly closing: AbortSignal
  readonly startGate?: ContainerStartGate | undefined
  readonly findDeclared?: ((mac: string) => Promise<DeclaredStart | undefined>) | undefined
}

/** A container that is known by its MAC address before it starts. */
export interface DeclaredStart {
  readonly workload: Workload
  /** True if another container has the same MAC address, as after an interrupted recreation. */
  hasTwin(): Promise<boolean>
}

/** Creates the request handlers, keyed by the method name in the URL path. */
export function createIpamDriverHandlers(
  deps: IpamDriverDeps,
): ReadonlyMap<string, IpamDriverHandler> {
  const driver = new Driver(deps)
  return new Map<string, IpamDriverHandler>([
    ['Plugin.Activate', async () => ({ Implements: ['IpamDriver'] })],
    // Ask Docker to send the MAC address. Address requests have no id, so the MAC address is what tells a repeated
    // request from a new one.
    [
      'IpamDriver.GetCapabilities',
      async () => ({ RequiresMACAddress: true, RequiresRequestReplay: true }),
    ],
    // Give both address spaces the same name. Docker 27 and later then skips checking whether our subnet overlaps the
    // host's networks.
    [
      'IpamDriver.GetDefaultAddressSpaces',
      async () => ({ LocalDefaultAddressSpace: 'starling', GlobalDefaultAddressSpace: 'starling' }),
    ],
    ['IpamDriver.RequestPool', (body) => driver.requestPool(body)],
    // Releasing a pool does nothing. What Docker calls a pool is this host's subnet, and the agent keeps that
    // regardless.
    ['IpamDriver.ReleasePool', async () => ({})],
    ['IpamDriver.RequestAddress', (body) => driver.requestAddress(body)],
    ['IpamDriver.ReleaseAddress', (body) => driver.releaseAddress(body)],
  ])
}

const dockerOptions = {
  type: 'RequestAddressType',
  gateway: 'com.docker.network.gateway',
  mac: 'com.docker.network.endpoint.macaddress',
  /** The endpoint's name, which Docker sends from version 29 on. */
  name: 'com.docker.network.endpoint.name',
} as const

/** True for a call that dockerd retries after a broken connection. Such retries have an empty body. */
const isEmptyRetry = (body: JsonObject): boolean => Object.keys(body).length === 0
const interruptedCallMessage = 'a restart of the agent cut the call off: start the container again'

const createNetworkAdvice = 'create the network with: starling docker network NAME'

/** How long a request from Docker waits for a newly started agent to claim its subnet. */
const subnetClaimTimeoutMs = 10_000
/** Docker does not repeat a refused request, so a disk that is busy at boot would leave the container down. */
const slowDiskTimeoutMs = 15_000
const pollMs = 100

class Driver {
  readonly #deps: IpamDriverDeps
  readonly #agentControl: AgentControl

  constructor(deps: IpamDriverDeps) {
    this.#deps = deps
    this.#agentControl = deps.agentControl
  }

  async requestPool(body: JsonObject): Promise<object> {
    const pool = readStringField(body, 'Pool')
    if (pool === '') {
      // Require an explicit subnet. If the driver chose the subnet, Docker would reject it for overlapping the bridge's
      // network, and keep asking for another.
      const message = `this driver needs --subnet with the host's subnet: ${createNetworkAdvice}`
      throw new IpamDriverError(message)
    }
    if (readStringField(body, 'SubPool') !== '') {
      throw new IpamDriverError('addresses come from the whole subnet: leave --ip-range out')
    }
    const { prefix, gateway } = await this.#findSubnetForPool(pool)
    const family = body.V6 === true ? 6 : 4
    if (prefix.family !== family)
      throw new IpamDriverError(`${pool} is not a subnet of IPv${family}`)
    return {
      // The id is the subnet itself, so it remains valid after the agent restarts.
      PoolID: prefix.text,
      Pool: prefix.text,
      Data: { [dockerOptions.gateway]: `${gateway.text}/${prefix.length}` },
    }
  }

  async requestAddress(body: JsonObject): Promise<object> {
    if (isEmptyRetry(body)) throw new IpamDriverError(interruptedCallMessage)
    const options = requireObject(body.Options ?? {}, 'Options')
    const { prefix, gateway } = await this.#findSubnetForPool(readStringField(body, 'PoolID'))
    const requested = parseAddressField(body)
    if (readStringField(options, dockerOptions.type) === dockerOptions.gateway) {
      if (requested && requested.text !== gateway.text) {
        throw new IpamDriverError(
          `the gateway of ${prefix.text} is ${gateway.text}: leave --gateway out`,
        )
      }
      return addressResponse(gateway, prefix)
    }
    const mac = parseMacOption(options)
    if (mac === '' && !requested)
      throw new IpamDriverError('neither a MAC address nor an address is given')
    const existingLease = mac === '' && requested && this.#dockerLeaseAt(requested, prefix)
    // When Docker replays requests at start-up, it may omit the MAC address. Answer with the existing lease on the
    // requested address.
    if (existingLease) return addressResponse(existingLease.address, prefix)
    const attachment: ContainerAttachment = {
      door: 'docker',
      network: prefix.text,
      id: mac === '' ? (requested?.text ?? '') : mac,
      ifname: '',
    }
    const name = readStringField(options, dockerOptions.name)
    const declared = await this.#deps.findDeclared?.(mac)
    const workload = declared?.workload
    const [earlier] = this.#agentControl.view().ipam.of(attachment)
    const isOutdated = earlier && declared && !requested
    if (isOutdated) await this.#endEarlierRun(earlier, declared)
    const isRepeated = earlier && !isOutdated
    const lease = await this.#allocate(requested, {
      attachment,
      name,
      naming: workload ? containerDnsNames(workload) : toDnsNames([name]),
      ...(workload && { workload }),
      families: [prefix.family],
      mac,
    })
    // Check that the address is in the subnet that Docker asked for. This node may have lost that subnet to another
    // node during the request.
    const isInRequestedSubnet = containsAddress(prefix, lease.address)
    const refusal = isInRequestedSubnet
      ? await this.#deps.startGate?.([lease])
      : wrongSubnetMessage(prefix.text, [lease.subnet])
    if (!refusal) return addressResponse(lease.address, prefix)
    // We are refusing the request, so release the address. But keep the address of a repeated request in the right
    // subnet: Docker replays old requests at startup, and the container may still be running.
    if (!isInRequestedSubnet || !isRepeated)
      await this.#agentControl.command({ type: 'release', attachment, address: lease.address })
    throw new IpamDriverError(refusal)
  }

  async releaseAddress(body: JsonObject): Promise<object> {
    // Docker retries an interrupted call with an empty body, so the address to release is unknown. Report success: the
    // agent probes the bridge, and finds the leaked lease within minutes.
    if (isEmptyRetry(body)) return {}
    const network = readStringField(body, 'PoolID')
    const address = parseAddressField(body)
    if (!address) throw new IpamDriverError('no address is given')
    const { ipam } = this.#agentControl.view()
    const lease = ipam.at(address)
    // There is nothing to release if the address:
    // - has no lease, because an earlier request released it, or
    // - is the gateway address, which the bridge keeps.
    if (!lease || ipam.subnets.some(({ gateway }) => gateway.text === address.text)) return {}
    const { attachment } = lease
    if (attachment.door !== 'docker' || attachment.network !== network) {
      throw new IpamDriverError(
        `${address.text} is not Docker's: it was granted by ${attachment.door}`,
      )
    }
    leasesOrThrow(await this.#agentControl.command({ type: 'release', attachment, address }))
    return {}
  }

  /** A declared container keeps its MAC address, so Docker has failed to release this lease, or a twin runs with it. */
  async #endEarlierRun(
    { attachment, address, mac }: Lease,
    declared: DeclaredStart,
  ): Promise<void> {
    if (!(await declared.hasTwin()))
      await this.#agentControl.command({ type: 'release', attachment, address })
    else if (!(await this.#releaseIfUnresponsive(address)))
      throw new IpamDriverError(
        `another container runs with the MAC address ${mac}: remove one of them, or run starling compose up -d`,
      )
  }

  async #allocate(
    requested: Address | undefined,
    wanted: Pick<LeaseRequest, 'attachment' | 'name' | 'naming' | 'workload' | 'families' | 'mac'>,
  ): Promise<Lease> {
    // Leave the identity of the container's network namespace empty, because Docker's request does not identify the
    // container.
    const witness = { bootId: '', path: '', inode: '' }
    const request = { ...wanted, addresses: requested ? [requested] : [], witness }
    const allocate = () => this.#agentControl.command({ type: 'allocate', request })
    let result = await allocate()
    const { clock, closing } = this.#deps
    const deadline = clock.now() + slowDiskTimeoutMs
    while (
      !result.ok &&
      result.code === 'leases-slow' &&
      clock.now() < deadline &&
      !closing.aborted
    ) {
      await sleep(clock, pollMs)
      result = await allocate()
    }
    const isTaken = !result.ok && result.code === 'address-taken'
    if (isTaken && requested && (await this.#releaseIfUnresponsive(requested)))
      result = await allocate()
    const [lease] = leasesOrThrow(result)
    if (!lease) throw new IpamDriverError('the agent granted nothing')
    return lease
  }

  /**
   * Frees a leased address if no container answers at it. The lease can be stale if Docker's release request was lost.
   * It would then block a restarted container that asks for the same address.
   */
  async #releaseIfUnresponsive(address: Address): Promise<boolean> {
    const { ipam } = this.#agentControl.view()
    const lease = ipam.at(address)
    const from = ipam.subnets.find(({ prefix }) => containsAddress(prefix, address))?.gateway
    if (lease?.attachment.door !== 'docker' || !from) return false
    if ((await this.#deps.findUnresponsive([{ address, from }])).length === 0) return false
    const { attachment } = lease
    return (await this.#agentControl.command({ type: 'release', attachment, address })).ok
  }

  #dockerLeaseAt(address: Address, { text }: Prefix): Lease | undefined {
    const lease = this.#agentControl.view().ipam.at(address)
    const isDockers = lease?.attachment.door === 'docker' && lease.attachment.network === text
    return isDockers ? lease : undefined
  }

  /**
   * Returns the subnet of this host that equals Docker's `pool`. If the agent has just started, first waits for it to
   * claim a subnet.
   */
  async #findSubnetForPool(pool: string): Promise<SubnetView> {
    const wanted = parsePrefix(pool)
    if (!wanted)
      throw new IpamDriverError(`${JSON.stringify(pool)} is not a subnet: ${createNetworkAdvice}`)
    await this.#waitForSubnetClaim(wanted.family)
    const { subnets } = this.#agentControl.view().ipam
    const found = subnets.find(({ prefix }) => prefix.text === wanted.text)
    if (found) return found
    const own = subnets.map(({ prefix }) => prefix)
    throw new IpamDriverError(wrongSubnetMessage(pool, own))
  }

  async #waitForSubnetClaim(family: Family): Promise<void> {
    const isClaimed = () =>
      this.#agentControl.view().ipam.subnets.some(({ prefix }) => prefix.family === family)
    const { clock, closing } = this.#deps
    await pollUntil(clock, () => isClaimed() || closing.aborted, {
      everyMs: pollMs,
      withinMs: subnetClaimTimeoutMs,
    })
    if (!isClaimed() && closing.aborted) throw new IpamDriverError(interruptedCallMessage)
  }
}

const addressResponse = (address: Address, { length }: Prefix): object => ({
  Address: `${address.text}/${length}`,
  Data: {},
})

function wrongSubnetMessage(pool: string, own: readonly Prefix[]): string {
  const texts = own.map(({ text }) => text).join(', ')
  return texts === ''
    ? `this host has no subnet yet, not ${pool}: starling status says why`
    : `${pool} is not this host's subnet, which is ${texts}: ${createNetworkAdvice}`
}

function parseAddressField(body: JsonObject): Address | undefined {
  // Strip any prefix length. Docker omits it when requesting an address, but may include it when releasing one.
  const [text = ''] = readStringField(body, 'Address').split('/')
  if (text === '') return undefined
  const address = parseAddress(text)
  if (!address) throw new IpamDriverError(`${JSON.stringify(text)} is not an address`)
  return address
}

function parseMacOption(options: JsonObject): string {
  const mac = readStringField(options, dockerOptions.mac).toLowerCase()
  if (mac === '' || /^([0-9a-f]{2}:){5}[0-9a-f]{2}$/.test(mac)) return mac
  throw new IpamDriverError(`${JSON.stringify(mac)} is not a MAC address`)
}

function leasesOrThrow(result: CommandResult): readonly Lease[] {
  if (result.ok) return result.leases ?? []
  throw new IpamDriverError(result.message)
}

/** An error whose message Docker shows to the user. */
export class IpamDriverError extends Error {}

/** Parses a request body. An empty string counts as an empty object. Throws an `IpamDriverError` on invalid input. */
export function parseBody(text: string): JsonObject {
  if (text.trim() === '') return {}
  const parsed = parseJson(text)
  if ('errorPosition' in parsed) throw new IpamDriverError('the request is not JSON')
  return requireObject(parsed.value, 'the request')
}

/** Returns a string field, or an empty string if it is missing. Throws an `IpamDriverError` on invalid input. */
function readStringField(body: JsonObject, name: string): string {
  const value = body[name] ?? ''
  if (typeof value !== 'string') throw new IpamDriverError(`${name} is not text`)
  if (value.length > textLengthMax)
    throw new IpamDriverError(`${name} has more than ${textLengthMax} characters`)
  return value
}

const textLengthMax = 256

function requireObject(value: unknown, name: string): JsonObject {
  const object = asObject(value)
  if (!object) throw new IpamDriverError(`${name} is not a JSON object`)
  return object
}
