/** Checks settings against each other. */

import { isLoopback } from '../core/ip/address.ts'
import type { Prefix } from '../core/ip/prefix.ts'
import { maxSubnetPrefixLengthByFamily, pairPoolsWithSubnetLengths } from './derived.ts'
import type { BaseSettings } from './fields.ts'
import type { ListenEndpoint } from './parsers.ts'
import type { InvalidSettingReporter, SettingsSchema } from './schema.ts'
import type { ConfigProblem } from './source.ts'

/** The settings that parsed successfully. Invalid settings are absent, so that they cause no follow-on errors. */
export type ParsedSettings = Partial<BaseSettings>

export function validateSettings(
  schema: SettingsSchema,
  parsed: ParsedSettings,
  locationOf: (key: string) => string,
): ConfigProblem[] {
  const problems: ConfigProblem[] = []
  const reportInvalid: InvalidSettingReporter = (key, message, fix) => {
    problems.push({ where: locationOf(key), message, mend: fix })
  }
  const { settleMs, joinTimeoutMs, tombstoneMs, antiEntropyMs } = parsed
  if (settleMs !== undefined && joinTimeoutMs !== undefined && settleMs >= joinTimeoutMs) {
    reportInvalid(
      'settleMs',
      `settleMs (${settleMs}) is not below joinTimeoutMs (${joinTimeoutMs})`,
      'lower settleMs or raise joinTimeoutMs',
    )
  }
  if (
    tombstoneMs !== undefined &&
    antiEntropyMs !== undefined &&
    tombstoneMs < 10 * antiEntropyMs
  ) {
    reportInvalid(
      'tombstoneMs',
      `tombstoneMs (${tombstoneMs}) is below ten times antiEntropyMs (${antiEntropyMs})`,
      'raise tombstoneMs or lower antiEntropyMs',
    )
  }
  for (const key of ['port', 'tunnelPort'] as const) {
    if (parsed.encrypt === 'off' || !parsed[key] || parsed[key] !== parsed.wireguardPort) continue
    reportInvalid(
      'wireguardPort',
      `wireguardPort and ${key} are both ${parsed[key]}`,
      'set another wireguardPort',
    )
  }
  for (const [key, file] of mutuallyExclusiveSettings) {
    if (!isSet(parsed[key]) || !isSet(parsed[file])) continue
    reportInvalid(key, `${key} and ${file} (${locationOf(file)}) are both set`, 'keep one of them')
  }
  const acceptedKeysSetting = isSet(parsed.clusterKeyAcceptFile)
    ? 'clusterKeyAcceptFile'
    : 'clusterKeyAccept'
  if (
    isSet(parsed[acceptedKeysSetting]) &&
    !isSet(parsed.clusterKey) &&
    !isSet(parsed.clusterKeyFile)
  ) {
    reportInvalid(
      acceptedKeysSetting,
      `${acceptedKeysSetting} is set without a cluster key`,
      'set clusterKeyFile, the key that this node offers',
    )
  }
  const keyword = parsed.allowFrom?.find((each) => typeof each === 'string')
  if (keyword && parsed.allowFrom?.some((each) => each !== keyword))
    reportInvalid(
      'allowFrom',
      `allowFrom has both ${keyword} and another value`,
      'keep one of them',
    )
  if (parsed.interface !== undefined && parsed.interface === parsed.bridge) {
    reportInvalid(
      'interface',
      `interface is ${parsed.interface}, the bridge that starling manages`,
      'name the interface that reaches the other hosts, or another bridge',
    )
  }
  if (parsed.socketReadGroup !== undefined && parsed.socketReadGroup === parsed.socketGroup) {
    reportInvalid(
      'socketReadGroup',
      `socketReadGroup is ${parsed.socketGroup}, whose members may change everything`,
      'name another group, or remove it',
    )
  }
  const stageable = schema.keysWhere(({ stagedValue }) => stagedValue)
  for (const key of parsed.staged?.filter((each) => !stageable.includes(each)) ?? [])
    reportInvalid('staged', `${key} cannot be staged`, `name only ${stageable.join(' or ')}`)
  if (parsed.table === 255) {
    reportInvalid(
      'table',
      "table 255 is the kernel's own (local)",
      'use 254 (main) or another table',
    )
  }
  const holder = parsed.protocol === undefined ? undefined : routeProtocolOwner(parsed.protocol)
  if (holder !== undefined) {
    reportInvalid(
      'protocol',
      `protocol ${parsed.protocol} belongs to ${holder}, whose routes would count as ours`,
      'use 83 or another free number',
    )
  }
  for (const feature of schema.features) feature.validateSettings?.(parsed, reportInvalid)
  checkHttpListenerSettings(schema, parsed, reportInvalid)
  if (parsed.listen?.length === 0)
    reportInvalid('listen', 'listen is empty', 'name at least one address')
  for (const key of ['pool', 'nextHop', 'publicAddress'] as const) {
    const families = parsed[key]?.map(({ family }) => family) ?? []
    for (const family of [4, 6] as const) {
      if (families.filter((other) => other === family).length < 2) continue
      reportInvalid(key, `${key} has more than one of IPv${family}`, 'keep one per family')
    }
  }
  if (parsed.pool?.length === 0) reportInvalid('pool', 'pool is empty', 'name at least one prefix')
  if (parsed.pool && parsed.prefixLength)
    checkSubnetLengths(parsed.pool, parsed.prefixLength, reportInvalid)
  return problems
}

const mutuallyExclusiveSettings = [
  ['clusterKey', 'clusterKeyFile'],
  ['clusterKeyAccept', 'clusterKeyAcceptFile'],
  ['joinToken', 'joinTokenFile'],
] as const

const isSet = (value: string | readonly string[] | undefined): boolean =>
  value !== undefined && value.length > 0

function checkHttpListenerSettings(
  { keysWhere }: SettingsSchema,
  parsed: ParsedSettings,
  reportInvalid: InvalidSettingReporter,
): void {
  const { webCertFile, webKeyFile, webClientCaFile, insecure } = parsed
  const keys = keysWhere(({ isHttpListener }) => isHttpListener)
  const listeners = Object.entries(parsed).filter(
    ([key, at]) => at && keys.includes(key),
  ) as unknown as [string, ListenEndpoint][]
  const hasCertAndKey = webCertFile !== undefined && webKeyFile !== undefined
  const alone = webCertFile === undefined ? 'webKeyFile' : 'webCertFile'
  if (!hasCertAndKey && parsed[alone] !== undefined) {
    reportInvalid(alone, `${alone} is set alone`, 'set webCertFile and webKeyFile, or neither')
  } else if (!hasCertAndKey && webClientCaFile !== undefined) {
    reportInvalid(
      'webClientCaFile',
      'webClientCaFile is set without a certificate',
      'set webCertFile and webKeyFile',
    )
  } else if (hasCertAndKey && listeners.length === 0) {
    reportInvalid(
      'webCertFile',
      `webCertFile is set, and neither ${keys.join(' nor ')} is`,
      'set one of them, or remove the files',
    )
  }
  for (const [key, listen] of listeners) {
    const [first] = listeners.find(([, { text }]) => text === listen.text) ?? []
    if (first !== key)
      reportInvalid(key, `${key} is ${listen.text}, as ${first} is`, 'set another port')
    if (hasCertAndKey || insecure || isLoopback(listen.host)) continue
    reportInvalid(
      key,
      `${key} ${listen.text} can be reached from other hosts, in plaintext`,
      'listen on 127.0.0.1, set webCertFile and webKeyFile, or set insecure',
    )
  }
}

function checkSubnetLengths(
  prefixes: readonly Prefix[],
  lengths: readonly number[],
  reportInvalid: InvalidSettingReporter,
): void {
  if (lengths.length > prefixes.length) {
    reportInvalid(
      'prefixLength',
      `there are more prefix lengths (${lengths.length}) than pools (${prefixes.length})`,
      'give one --prefix-length for each --pool, in the same order',
    )
  }
  for (const { prefix, subnetLength } of pairPoolsWithSubnetLengths(prefixes, lengths)) {
    const max = maxSubnetPrefixLengthByFamily[prefix.family]
    if (subnetLength > prefix.length && subnetLength <= max) continue
    reportInvalid(
      'prefixLength',
      `prefix length ${subnetLength} does not divide pool ${prefix.text} (IPv${prefix.family})`,
      `write ${prefix.length + 1} to ${max}`,
    )
  }
}

/** Returns the program that uses a route protocol number, according to linux/rtnetlink.h and iproute2's rt_protos. */
function routeProtocolOwner(protocol: number): string | undefined {
  if (protocol >= 186 && protocol <= 198) return 'FRR'
  return routeProtocolOwners.get(protocol)
}

const routeProtocolOwners: ReadonlyMap<number, string> = new Map([
  [1, 'ICMP redirects'],
  [2, 'the kernel'],
  [3, 'routes set at boot'],
  [4, 'static routes'],
  [8, 'gated'],
  [9, 'router advertisements'],
  [10, 'mrt'],
  [11, 'zebra'],
  [12, 'BIRD'],
  [13, 'DECnet'],
  [14, 'XORP'],
  [15, 'Netsukuku'],
  [16, 'DHCP clients'],
  [17, 'mrouted'],
  [18, 'keepalived'],
  [42, 'babeld'],
  [80, 'Calico'],
  [84, 'OVN'],
  [99, 'Open/R'],
])
