/** Parses and validates a CNI call, without consulting the agent's state. */

import type { ContainerAttachment, NamespaceIdentity } from '../../../core/addresses/lease.ts'
import type { Address } from '../../../core/ip/address.ts'
import { asObject, type JsonObject, quoteAndTruncate } from '../../../wire/files/foreign-json.ts'
import type { RawCniCall } from './call.ts'
import type { UptimeTimestamp } from './call-time.ts'
import { type ContainerDescription, parseContainerDescription } from './description.ts'
import { CniFailure, rewordNotFoundErrors } from './failure.ts'
import {
  type CniNetworkConfig,
  cniNameRulesText,
  isCniName,
  isVersionAtLeast,
  parseCniNetworkConfig,
} from './network-config.ts'
import {
  type AddressRequest,
  type CniArguments,
  parseCniArguments,
  requestedAddresses,
  stableContainerName,
} from './requested-addresses.ts'
import {
  type AddressesInPrevResult,
  type AttachmentsStillInUse,
  parseAttachmentsStillInUse,
  parsePrevResultAddresses,
} from './results.ts'

export interface CniAddRequest extends ContainerDescription {
  readonly type: 'add'
  readonly conf: CniNetworkConfig
  readonly attachment: ContainerAttachment
  readonly name: string
  /** The container's MAC address, or an empty string if the plugin could not read it. */
  readonly mac: string
  readonly requested: readonly AddressRequest[]
  readonly witness: NamespaceIdentity
}

/**
 * A CNI ADD call that only inserts the agent's DNS settings into the result. Before version 1.2, the `bridge` plugin
 * drops the DNS settings from the IPAM result, so starling's plugin runs a second time in the chain to restore them.
 */
export interface CniRequestForDnsSettings {
  readonly type: 'dns'
  readonly attachment: ContainerAttachment
  readonly result: JsonObject
}

export interface CniDelRequest {
  readonly type: 'del'
  readonly attachment: ContainerAttachment
  /** The container's addresses according to the runtime. Empty if its namespace is gone. */
  readonly prevResultAddresses: readonly Address[]
}

export interface CniCheckRequest {
  readonly type: 'check'
  readonly attachment: ContainerAttachment
  readonly prevResultAddresses: AddressesInPrevResult
}

export interface CniGcRequest {
  readonly type: 'gc'
  readonly network: string
  readonly valid: AttachmentsStillInUse
}

export type CniRequest =
  | CniAddRequest
  | CniRequestForDnsSettings
  | CniDelRequest
  | CniCheckRequest
  | CniGcRequest
  | { readonly type: 'status' }

export function parseRequest(call: RawCniCall): CniRequest | CniFailure {
  const command = call.environment.get('CNI_COMMAND') ?? ''
  const parsed = parseCommand(command, call)
  return command === 'DEL' && parsed instanceof CniFailure ? rewordNotFoundErrors(parsed) : parsed
}

export function timestampOfCall({ environment }: RawCniCall): UptimeTimestamp {
  const uptimeMs = Number(environment.get('STARLING_UPTIME_MS'))
  return {
    bootId: environment.get('STARLING_BOOT_ID') ?? '',
    // Treat a missing or invalid timestamp as 0, which makes the call look very old. That is the safe choice, because
    // a call may not release a lease that is newer than the call itself.
    uptimeMs: Number.isSafeInteger(uptimeMs) ? uptimeMs : 0,
  }
}

/** The version of the protocol between the plugin and the agent. */
const pluginProtocolVersion = '1'

function parseCommand(command: string, call: RawCniCall): CniRequest | CniFailure {
  if (call.environment.get('STARLING_PROTOCOL') !== pluginProtocolVersion) {
    const message = 'the plugin starling-ipam has a different version from the agent'
    return new CniFailure('environment', `${message}: starling cni install replaces it`)
  }
  const needed = requiredVariables.get(command)
  if (!needed) {
    return new CniFailure('environment', `unknown CNI_COMMAND ${quoteAndTruncate(command)}`)
  }
  const missing = needed.filter((name) => !call.environment.get(name))
  if (missing.length > 0) {
    return new CniFailure('environment', `${command} needs ${missing.join(', ')}`)
  }
  const conf = parseCniNetworkConfig(call.config)
  if (conf instanceof CniFailure) return conf
  const minimumVersion =
    command === 'CHECK' ? '0.4.0' : ['GC', 'STATUS'].includes(command) ? '1.1.0' : '0.1.0'
  if (!isVersionAtLeast(conf.version, minimumVersion)) {
    return new CniFailure('version', `config version ${conf.version} does not allow ${command}`)
  }
  if (command === 'STATUS') return { type: 'status' }
  if (conf.network === '') return new CniFailure('config', 'the configuration has no name')
  if (command === 'GC') return parseGcRequest(conf)
  const attachment = parseAttachment(call, conf)
  if (attachment instanceof CniFailure) return attachment
  switch (command) {
    case 'ADD':
      return conf.json.addsDns === true
        ? parseDnsRequest(conf, attachment)
        : parseAddRequest(call, conf, attachment)
    case 'CHECK':
      return parseCheckRequest(conf, attachment)
    default:
      return { type: 'del', attachment, prevResultAddresses: parseDelAddresses(call, conf) }
  }
}

/**
 * Returns the addresses in a DEL's `prevResult`. Returns none if the container's network namespace is gone, because
 * the addresses may belong to another container by now. Invalid data is ignored, so that it cannot make a DEL fail.
 */
function parseDelAddresses(
  { environment }: RawCniCall,
  { json }: CniNetworkConfig,
): readonly Address[] {
  if (!environment.get('STARLING_NETNS')) return []
  const previous = parsePrevResultAddresses(json)
  return previous instanceof CniFailure ? [] : (previous ?? [])
}

const requiredVariables: ReadonlyMap<string, readonly string[]> = new Map([
  ['ADD', ['CNI_CONTAINERID', 'CNI_NETNS', 'CNI_IFNAME', 'CNI_PATH']],
  ['CHECK', ['CNI_CONTAINERID', 'CNI_NETNS', 'CNI_IFNAME', 'CNI_PATH']],
  ['DEL', ['CNI_CONTAINERID', 'CNI_IFNAME', 'CNI_PATH']],
  ['GC', ['CNI_PATH']],
  ['STATUS', ['CNI_PATH']],
])

function parseAttachment(
  { environment }: RawCniCall,
  { network }: CniNetworkConfig,
): ContainerAttachment | CniFailure {
  const id = environment.get('CNI_CONTAINERID') ?? ''
  const ifname = environment.get('CNI_IFNAME') ?? ''
  if (!isCniName(id)) {
    return new CniFailure(
      'environment',
      `CNI_CONTAINERID ${quoteAndTruncate(id)} is invalid: ${cniNameRulesText}`,
    )
  }
  if (!isValidInterfaceName(ifname)) {
    const message = `CNI_IFNAME ${quoteAndTruncate(ifname)} is invalid: use 1 to 15 characters without /, : and blanks`
    return new CniFailure('environment', message)
  }
  return { door: 'cni', network, id, ifname }
}

/** True if the kernel would accept `text` as an interface name. The kernel's limit is 15 bytes, not 15 characters. */
const isValidInterfaceName = (text: string): boolean =>
  /^[^\s/:\0]{1,15}$/u.test(text) &&
  new TextEncoder().encode(text).length <= 15 &&
  text !== '.' &&
  text !== '..'

function parseAddRequest(
  call: RawCniCall,
  conf: CniNetworkConfig,
  attachment: ContainerAttachment,
): CniAddRequest | CniFailure {
  const cniArgs: CniArguments = parseCniArguments(call.environment.get('CNI_ARGS') ?? '')
  const requested = requestedAddresses(conf.json, cniArgs)
  if (requested instanceof CniFailure) return requested
  const families = requested.map(({ address }) => address.family)
  if (!isVersionAtLeast(conf.version, '0.3.0') && new Set(families).size < families.length) {
    const message = `cniVersion ${conf.version} has room for one address of each family`
    return new CniFailure('config', message)
  }
  return {
    type: 'add',
    conf,
    attachment,
    name: stableContainerName(cniArgs, attachment.ifname),
    ...parseContainerDescription(cniArgs, conf.json, attachment.id),
    mac:
      /^([0-9a-f]{2}:){5}[0-9a-f]{2}$/.exec(call.environment.get('STARLING_MAC') ?? '')?.[0] ?? '',
    requested,
    witness: {
      bootId: call.environment.get('STARLING_BOOT_ID') ?? '',
      path: call.environment.get('CNI_NETNS') ?? '',
      inode: call.environment.get('STARLING_NETNS') ?? '',
    },
  }
}

function parseDnsRequest(
  { json }: CniNetworkConfig,
  attachment: ContainerAttachment,
): CniRequestForDnsSettings | CniFailure {
  const result = asObject(json.prevResult)
  if (result) return { type: 'dns', attachment, result }
  return new CniFailure('config', 'addsDns needs prevResult: put this plugin after bridge')
}

function parseCheckRequest(
  conf: CniNetworkConfig,
  attachment: ContainerAttachment,
): CniCheckRequest | CniFailure {
  const prevResultAddresses = parsePrevResultAddresses(conf.json)
  return prevResultAddresses instanceof CniFailure
    ? prevResultAddresses
    : { type: 'check', attachment, prevResultAddresses }
}

function parseGcRequest(conf: CniNetworkConfig): CniGcRequest | CniFailure {
  const valid = parseAttachmentsStillInUse(conf.json)
  return valid instanceof CniFailure ? valid : { type: 'gc', network: conf.network, valid }
}
