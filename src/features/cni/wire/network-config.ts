/** Reads the part of a network's configuration that concerns addresses. */

import { parseAddress } from '../../../core/ip/address.ts'
import { parsePrefix } from '../../../core/ip/prefix.ts'
import {
  asObject,
  asStrings,
  type JsonObject,
  quoteAndTruncate,
} from '../../../wire/files/foreign-json.ts'
import { parseJson } from '../../../wire/files/json.ts'
import { CniFailure } from './failure.ts'

export interface CniNetworkConfig {
  readonly version: CniVersion
  /** The network's name, or an empty string if it has none. */
  readonly network: string
  readonly dns: CniDns
  /** The routes to give the container. If undefined, it gets one default route per IP family. */
  readonly routes: readonly RouteSpec[] | undefined
  readonly json: JsonObject
}

export interface CniDns {
  readonly nameservers?: readonly string[]
  readonly domain?: string
  readonly search?: readonly string[]
  readonly options?: readonly string[]
}

/** The numeric route fields added in CNI 1.1.0. They are passed through to the plugin that creates the route. */
const numericRouteFields = ['mtu', 'advmss', 'priority', 'table', 'scope'] as const

export interface RouteSpec
  extends Readonly<Partial<Record<(typeof numericRouteFields)[number], number>>> {
  readonly dst: string
  readonly gw?: string
}

/** Returns the CNI version in which to respond, even if the rest of the configuration is invalid. */
export function cniVersionForResponse(config: string): CniVersion {
  const json = parseConfigJson(config)
  const version = json instanceof CniFailure ? undefined : parseCniVersion(json)
  return isCniVersion(version) ? version : '1.0.0'
}

export function parseCniNetworkConfig(config: string): CniNetworkConfig | CniFailure {
  const json = parseConfigJson(config)
  if (json instanceof CniFailure) return json
  const version = parseCniVersion(json)
  if (version instanceof CniFailure) return version
  const network = json.name ?? ''
  if (typeof network !== 'string' || (network !== '' && !isCniName(network))) {
    return new CniFailure(
      'config',
      `the network's name ${quoteAndTruncate(network)} is invalid: ${cniNameRulesText}`,
    )
  }
  const ipam = json.ipam === undefined ? {} : asObject(json.ipam)
  if (!ipam) return new CniFailure('config', 'ipam in the configuration is not an object')
  const unsupported = checkUnsupportedSettings(ipam)
  if (unsupported) return unsupported
  const dns = parseDnsSettings(json.dns)
  if (dns instanceof CniFailure) return dns
  const routes = parseRoutes(ipam.routes)
  if (routes instanceof CniFailure) return routes
  return { version, network, dns, routes, json }
}

export const cniNameRulesText =
  'a letter or digit, then letters, digits, dots, dashes and underscores, at most 256'

export const isCniName = (text: string): boolean =>
  text.length <= 256 && /^[a-zA-Z0-9][a-zA-Z0-9_.-]*$/.test(text)

function parseConfigJson(config: string): JsonObject | CniFailure {
  const parsed = parseJson(config)
  if ('errorPosition' in parsed) {
    return new CniFailure(
      'decoding',
      `the configuration on stdin is not JSON: ${parsed.errorPosition}`,
    )
  }
  const json = asObject(parsed.value)
  return json ?? new CniFailure('decoding', 'the configuration on stdin is not a JSON object')
}

function parseCniVersion({ cniVersion }: JsonObject): CniVersion | CniFailure {
  // Treat a missing version as 0.1.0, because the earliest CNI configurations had no version field.
  if (cniVersion === undefined || cniVersion === '') return '0.1.0'
  if (isCniVersion(cniVersion)) return cniVersion
  return new CniFailure(
    'version',
    `incompatible CNI versions: the configuration is ${quoteAndTruncate(cniVersion)}, starling-ipam knows ${cniVersions.join(', ')}`,
  )
}

/**
 * Settings that belong to the host-local IPAM plugin. starling rejects them rather than ignoring them, because users
 * may copy them from a host-local config and expect them to work.
 */
const hostLocalSettings = [
  ...['resolvConf', 'subnet', 'ranges', 'rangeStart', 'rangeEnd', 'gateway', 'dataDir'],
] as const

const adviceBySetting = new Map<string, string>([
  ['resolvConf', 'set dns at the top level of the configuration'],
  ['dataDir', 'the agent keeps the leases'],
])

function checkUnsupportedSettings(ipam: JsonObject): CniFailure | undefined {
  const key = hostLocalSettings.find((each) => ipam[each] !== undefined)
  if (!key) return undefined
  const fix = adviceBySetting.get(key) ?? "addresses are those of this host's subnet"
  const message = `ipam.${key} ${quoteAndTruncate(ipam[key])} is not supported by starling-ipam: ${fix}`
  return new CniFailure('unsupportedField', message)
}

function parseDnsSettings(value: unknown): CniDns | CniFailure {
  if (value === undefined || value === null) return {}
  const json = asObject(value)
  const wrong = (field: string) =>
    new CniFailure('config', `${field} in the configuration is wrong`)
  if (!json) return wrong('dns')
  const { domain } = json
  if (domain !== undefined && typeof domain !== 'string') return wrong('dns.domain')
  const lists = new Map<'nameservers' | 'search' | 'options', readonly string[]>()
  for (const field of ['nameservers', 'search', 'options'] as const) {
    if (json[field] === undefined || json[field] === null) continue
    const texts = asStrings(json[field])
    if (!texts) return wrong(`dns.${field}`)
    lists.set(field, texts)
  }
  return { ...Object.fromEntries(lists), ...(domain === undefined ? {} : { domain }) }
}

function parseRoutes(value: unknown): readonly RouteSpec[] | undefined | CniFailure {
  if (value === undefined || value === null) return undefined
  if (!Array.isArray(value)) return new CniFailure('config', 'ipam.routes is not a list')
  const routes: RouteSpec[] = []
  for (const each of value) {
    const { dst, gw, ...others } = asObject(each) ?? {}
    const other = Object.keys(others).find(
      (key) => !numericRouteFields.some((known) => known === key),
    )
    if (other !== undefined) {
      return new CniFailure(
        'unsupportedField',
        `ipam.routes: ${quoteAndTruncate(other)} is not supported`,
      )
    }
    const isRoute = typeof dst === 'string' && parsePrefix(dst)
    const isVia = gw === undefined || (typeof gw === 'string' && parseAddress(gw))
    // Validate the numeric fields here, because a runtime rejects the whole ADD result if one of them is not a number.
    const areNumbers = Object.values(others).every(
      (value) => Number.isInteger(value) && Number(value) >= 0 && Number(value) < 2 ** 32,
    )
    if (!isRoute || !isVia || !areNumbers) {
      return new CniFailure('config', `ipam.routes: ${quoteAndTruncate(each)} is not a valid route`)
    }
    routes.push({ dst, ...(gw === undefined ? {} : { gw: gw as string }), ...others })
  }
  return routes
}

/** The supported versions of the CNI specification, oldest first. */
export const cniVersions = ['0.1.0', '0.2.0', '0.3.0', '0.3.1', '0.4.0', '1.0.0', '1.1.0'] as const

export type CniVersion = (typeof cniVersions)[number]

export const isCniVersion = (text: unknown): text is CniVersion =>
  cniVersions.some((version) => version === text)

export const isVersionAtLeast = (version: CniVersion, minimum: CniVersion): boolean =>
  cniVersions.indexOf(version) >= cniVersions.indexOf(minimum)
