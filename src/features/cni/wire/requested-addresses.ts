/**
 * Extracts the specific addresses that a container requests, from each place in a CNI call where a runtime may put
 * them.
 */

import { type Address, addressBitLength, parseAddress } from '../../../core/ip/address.ts'
import { containsAddress, type Prefix, parseInterfaceAddress } from '../../../core/ip/prefix.ts'
import {
  asObject,
  asStrings,
  type JsonObject,
  quoteAndTruncate,
} from '../../../wire/files/foreign-json.ts'
import { CniFailure } from './failure.ts'

export interface AddressRequest {
  readonly address: Address
  readonly length: number | undefined
}

/** The Pod annotation that requests addresses, as a comma-separated list. */
const addressAnnotation = 'starling/ips'
const podAnnotationsKey = 'io.kubernetes.cri.pod-annotations'

const requestedAddressesMax = 16

export function requestedAddresses(
  json: JsonObject,
  cniArgs: CniArguments,
): readonly AddressRequest[] | CniFailure {
  const runtime = asObject(json.runtimeConfig)
  const args = asObject(asObject(json.args)?.cni)
  const sources: readonly (readonly [string, unknown])[] = [
    ['runtimeConfig.ips', runtime?.ips],
    ['args.cni.ips', args?.ips],
    ['CNI_ARGS IP', cniArgs.get('IP')],
    [
      `the annotation ${addressAnnotation}`,
      asObject(runtime?.[podAnnotationsKey])?.[addressAnnotation],
    ],
  ]
  const found = new Map<string, AddressRequest>()
  for (const [source, value] of sources) {
    const wrong = (what: unknown) =>
      new CniFailure(
        source.startsWith('CNI_ARGS') ? 'environment' : 'config',
        `${source}: ${quoteAndTruncate(what)} is not an address`,
      )
    const texts = parseStringList(value)
    if (!texts) return wrong(value)
    for (const text of texts) {
      const requested = parseAddressRequest(text)
      if (!requested) return wrong(text)
      found.set(requested.address.text, { ...found.get(requested.address.text), ...requested })
    }
  }
  if (found.size > requestedAddressesMax) {
    return new CniFailure(
      'config',
      `${found.size} addresses are asked for, and ${requestedAddressesMax} is the limit`,
    )
  }
  return [...found.values()]
}

/**
 * Returns a failure if a requested address has the wrong prefix length. The length must be that of the subnet, or /32
 * or /128.
 */
export function checkPrefixLengths(
  requested: readonly AddressRequest[],
  subnets: readonly Prefix[],
): CniFailure | undefined {
  for (const { address, length } of requested) {
    const subnet = subnets.find((each) => containsAddress(each, address))
    if (length === undefined || length === addressBitLength(address.family)) continue
    // Skip an address that is outside all subnets. A later check rejects it with a more fitting error.
    if (!subnet || subnet.length === length) continue
    return new CniFailure(
      'config',
      `${address.text}/${length} is asked for, and the subnet is ${subnet.text}: write /${subnet.length} or no length`,
    )
  }
  return undefined
}

function parseStringList(value: unknown): readonly string[] | undefined {
  if (value === undefined || value === null) return []
  const texts = typeof value === 'string' ? value.split(',') : asStrings(value)
  return texts?.map((text) => text.trim()).filter((text) => text !== '')
}

function parseAddressRequest(text: string): AddressRequest | undefined {
  if (!text.includes('/')) {
    const address = parseAddress(text)
    return address && { address, length: undefined }
  }
  const parsed = parseInterfaceAddress(text)
  return parsed && { address: parsed.address, length: parsed.prefix.length }
}

export type CniArguments = ReadonlyMap<string, string>

/** Parses `KEY=VALUE` pairs separated by semicolons. Ignores everything else. */
export function parseCniArguments(text: string): CniArguments {
  const found = new Map<string, string>()
  for (const each of text.split(';')) {
    const equals = each.indexOf('=')
    if (equals > 0) found.set(each.slice(0, equals), each.slice(equals + 1))
  }
  return found
}

/**
 * Returns a name that survives recreating the container, so that the container can get the same address again. The
 * name is the Pod's in Kubernetes and podman, the task group's in Nomad, and empty elsewhere. Interfaces other than
 * eth0 add a suffix, so that a container's interfaces cannot swap addresses.
 */
export function stableContainerName(cniArgs: CniArguments, ifname: string): string {
  const parts =
    [
      ['K8S_POD_NAMESPACE', 'K8S_POD_NAME'],
      ['NOMAD_NAMESPACE', 'NOMAD_JOB_ID', 'NOMAD_GROUP_NAME'],
    ].find((keys) => cniArgs.get(keys.at(-1) ?? '')) ?? []
  const name = parts.flatMap((key) => cniArgs.get(key) || []).join('/')
  if (name === '' || name.length > nameLengthMax) return ''
  return ifname === 'eth0' ? name : `${name}/${ifname}`
}

const nameLengthMax = 512
