/** Reads the part of a network's configuration that concerns addresses. */

import { parseAddress } from '../../../core/ip/address.ts'
import { parsePrefix } from '../../../core/ip/prefix.ts'
import { asObject, asTexts, type JsonObject, quoted } from '../../../wire/files/foreign-json.ts'
import { parseJson } from '../../../wire/files/json.ts'
import { Failure } from './failure.ts'

export interface Netconf {
  readonly version: Version
  /** The network's name, or an empty string if it has none. */
  readonly network: string
  readonly dns: Dns
  /** Undefined for a default route per family. */
  readonly routes: readonly RouteSpec[] | undefined
  readonly json: JsonObject
}

export interface Dns {
  readonly nameservers?: readonly string[]
  readonly domain?: string
  readonly search?: readonly string[]
  readonly options?: readonly string[]
}

/** Fields of a route since CNI 1.1.0. The plugin that creates the route uses them. */
const routeNumbers = ['mtu', 'advmss', 'priority', 'table', 'scope'] as const

export interface RouteSpec
  extends Readonly<Partial<Record<(typeof routeNumbers)[number], number>>> {
  readonly dst: string
  readonly gw?: string
}

/** Returns the CNI version in which to respond, even if the rest of the configuration is invalid. */
export function versionIn(config: string): Version {
  const json = jsonIn(config)
  const version = json instanceof Failure ? undefined : versionOf(json)
  return isVersion(version) ? version : '1.0.0'
}

export function parseNetconf(config: string): Netconf | Failure {
  const json = jsonIn(config)
  if (json instanceof Failure) return json
  const version = versionOf(json)
  if (version instanceof Failure) return version
  const network = json.name ?? ''
  if (typeof network !== 'string' || (network !== '' && !isName(network))) {
    return new Failure('config', `the network's name ${quoted(network)} is invalid: ${nameRule}`)
  }
  const ipam = json.ipam === undefined ? {} : asObject(json.ipam)
  if (!ipam) return new Failure('config', 'ipam in the configuration is not an object')
  const unsupported = unsupportedIn(ipam)
  if (unsupported) return unsupported
  const dns = dnsOf(json.dns)
  if (dns instanceof Failure) return dns
  const routes = routesOf(ipam.routes)
  if (routes instanceof Failure) return routes
  return { version, network, dns, routes, json }
}

export const nameRule =
  'a letter or digit, then letters, digits, dots, dashes and underscores, at most 256'

export const isName = (text: string): boolean =>
  text.length <= 256 && /^[a-zA-Z0-9][a-zA-Z0-9_.-]*$/.test(text)

function jsonIn(config: string): JsonObject | Failure {
  const parsed = parseJson(config)
  if ('faultAt' in parsed) {
    return new Failure('decoding', `the configuration on stdin is not JSON: ${parsed.faultAt}`)
  }
  const json = asObject(parsed.value)
  return json ?? new Failure('decoding', 'the configuration on stdin is not a JSON object')
}

function versionOf({ cniVersion }: JsonObject): Version | Failure {
  // The earliest CNI configurations had no version field.
  if (cniVersion === undefined || cniVersion === '') return '0.1.0'
  if (isVersion(cniVersion)) return cniVersion
  return new Failure(
    'version',
    `incompatible CNI versions: the configuration is ${quoted(cniVersion)}, starling-ipam knows ${versions.join(', ')}`,
  )
}

/**
 * Settings of the host-local IPAM plugin. They are rejected explicitly, because users may copy them and expect them to
 * work.
 */
const foreign = [
  ...['resolvConf', 'subnet', 'ranges', 'rangeStart', 'rangeEnd', 'gateway', 'dataDir'],
] as const

const instead = new Map<string, string>([
  ['resolvConf', 'set dns at the top level of the configuration'],
  ['dataDir', 'the agent keeps the leases'],
])

function unsupportedIn(ipam: JsonObject): Failure | undefined {
  const key = foreign.find((each) => ipam[each] !== undefined)
  if (!key) return undefined
  const fix = instead.get(key) ?? "addresses are those of this host's subnet"
  const message = `ipam.${key} ${quoted(ipam[key])} is not supported by starling-ipam: ${fix}`
  return new Failure('unsupportedField', message)
}

function dnsOf(value: unknown): Dns | Failure {
  if (value === undefined || value === null) return {}
  const json = asObject(value)
  const wrong = (field: string) => new Failure('config', `${field} in the configuration is wrong`)
  if (!json) return wrong('dns')
  const { domain } = json
  if (domain !== undefined && typeof domain !== 'string') return wrong('dns.domain')
  const lists = new Map<'nameservers' | 'search' | 'options', readonly string[]>()
  for (const field of ['nameservers', 'search', 'options'] as const) {
    if (json[field] === undefined || json[field] === null) continue
    const texts = asTexts(json[field])
    if (!texts) return wrong(`dns.${field}`)
    lists.set(field, texts)
  }
  return { ...Object.fromEntries(lists), ...(domain === undefined ? {} : { domain }) }
}

function routesOf(value: unknown): readonly RouteSpec[] | undefined | Failure {
  if (value === undefined || value === null) return undefined
  if (!Array.isArray(value)) return new Failure('config', 'ipam.routes is not a list')
  const routes: RouteSpec[] = []
  for (const each of value) {
    const { dst, gw, ...others } = asObject(each) ?? {}
    const other = Object.keys(others).find((key) => !routeNumbers.some((known) => known === key))
    if (other !== undefined) {
      return new Failure('unsupportedField', `ipam.routes: ${quoted(other)} is not supported`)
    }
    const isRoute = typeof dst === 'string' && parsePrefix(dst)
    const isVia = gw === undefined || (typeof gw === 'string' && parseAddress(gw))
    // A runtime rejects the whole answer if one of these is not a number.
    const areNumbers = Object.values(others).every(
      (value) => Number.isInteger(value) && Number(value) >= 0 && Number(value) < 2 ** 32,
    )
    if (!isRoute || !isVia || !areNumbers) {
      return new Failure('config', `ipam.routes: ${quoted(each)} is not a valid route`)
    }
    routes.push({ dst, ...(gw === undefined ? {} : { gw: gw as string }), ...others })
  }
  return routes
}

/** The supported versions of the CNI specification, oldest first. */
export const versions = ['0.1.0', '0.2.0', '0.3.0', '0.3.1', '0.4.0', '1.0.0', '1.1.0'] as const

export type Version = (typeof versions)[number]

export const isVersion = (text: unknown): text is Version =>
  versions.some((version) => version === text)

export const isAtLeast = (version: Version, least: Version): boolean =>
  versions.indexOf(version) >= versions.indexOf(least)
