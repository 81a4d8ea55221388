/** Creates and recognizes the CNI network that attaches containers to starling's bridge. */

import { objectOrEmpty, parseObjectOrEmpty } from '../../../wire/files/foreign-json.ts'
import { parseJson } from '../../../wire/files/json.ts'
import { decodeText } from '../../../wire/files/text.ts'
import { type CniVersion, cniVersions, isCniVersion, isVersionAtLeast } from './network-config.ts'

export const ipamPluginName = 'starling-ipam'

/** Optional CNI plugins, which are added to the network if they are installed. */
export const optionalPlugins = ['portmap', 'bandwidth'] as const

export type OptionalPlugin = (typeof optionalPlugins)[number]

export interface CniNetwork {
  readonly name: string
  readonly bridge: string
  /** MTU of the interface that leads to other hosts. Undefined if unknown. */
  readonly mtu: number | undefined
  readonly further: readonly OptionalPlugin[]
  /** True if the agent serves DNS. */
  readonly dns?: boolean | undefined
  /** True if one of the network's CNI plugins always fails the CHECK command, as some versions of `bandwidth` do. */
  readonly failsAtCheck: boolean
  /** The CNI spec versions that all of the network's plugins support, in ascending order. Never empty. */
  readonly versions: readonly CniVersion[]
}

/** Returns a network's file name. The prefix makes it sort early, because most runtimes use only the first file. */
export const conflistFileName = (name: string): string => `10-${name}.conflist`

export function commonCniVersions(
  versionsByPlugin: readonly (readonly string[])[],
): readonly CniVersion[] {
  return cniVersions.filter((version) => versionsByPlugin.every((each) => each.includes(version)))
}

export function formatConflist(network: CniNetwork): string {
  const { name, bridge, mtu, further } = network
  const bridgePlugin = {
    type: 'bridge',
    bridge,
    // The `bridge` plugin need not give the bridge its gateway address or set up masquerading, because the agent does
    // both.
    isGateway: false,
    ipMasq: false,
    // Lets a container reach itself through a forwarded port of its host.
    hairpinMode: true,
    ...(mtu === undefined ? {} : { mtu }),
    ipam: { type: ipamPluginName },
    capabilities: { ips: true, 'io.kubernetes.cri.pod-annotations': true },
  }
  const plugins = [
    bridgePlugin,
    ...(network.dns ? [{ type: ipamPluginName, addsDns: true }] : []),
    ...further.map((plugin) => optionalPluginConfigs[plugin]),
  ]
  // Disable CNI's CHECK call if an installed plugin is known to fail it. A runtime may stop a container after a failed
  // CHECK.
  const flags = network.failsAtCheck ? { disableCheck: true } : {}
  const conflist = { ...conflistVersionFields(network.versions), name, ...flags, plugins }
  return `${JSON.stringify(conflist, undefined, 2)}\n`
}

/**
 * Returns why runtimes cannot read a file, or undefined if they can. They need JSON in UTF-8 without a byte-order mark.
 */
export function whyConflistIsUnreadable(file: Uint8Array): string | undefined {
  const parsed = parseJson(decodeText(file))
  if ('errorPosition' in parsed) return `it is not JSON: ${parsed.errorPosition}`
  const strict = parseJson(new TextDecoder('utf-8', { ignoreBOM: true }).decode(file))
  return 'errorPosition' in strict ? `it is not plain UTF-8: ${strict.errorPosition}` : undefined
}

/** Returns the network's name if `text` is a conflist that uses starling's IPAM plugin, or else undefined. */
export function parseOwnNetworkName(text: string): string | undefined {
  const { name, plugins } = parseObjectOrEmpty(text)
  const isOurs = (plugin: unknown) =>
    objectOrEmpty(objectOrEmpty(plugin).ipam).type === ipamPluginName
  return Array.isArray(plugins) && plugins.some(isOurs) && typeof name === 'string'
    ? name
    : undefined
}

const optionalPluginConfigs: Readonly<Record<OptionalPlugin, object>> = {
  portmap: { type: 'portmap', snat: true, capabilities: { portMappings: true } },
  bandwidth: { type: 'bandwidth', capabilities: { bandwidth: true } },
}

/**
 * Returns the conflist's version fields. `cniVersion` stays below 1.1.0 if possible, because a runtime rejects a
 * version that it does not know. Runtimes that support 1.1.0 use the highest entry of `cniVersions` instead.
 */
function conflistVersionFields(common: readonly CniVersion[]): object {
  const plain = common.filter((version) => !isVersionAtLeast(version, '1.1.0')).at(-1)
  const newest = common.at(-1)
  if (plain === undefined || plain === newest) return { cniVersion: newest }
  return {
    cniVersion: plain,
    cniVersions: common.filter((version) => isVersionAtLeast(version, plain)),
  }
}

/**
 * True if the bandwidth plugin is older than 1.9.1, and so crashes on CHECK. Debian's build prints no version, and
 * counts as affected.
 */
export function isBuggyBandwidthPlugin(versionBanner: string): boolean {
  const [, major = 0, minor = 0, patch = 0] = (
    /plugin v?(\d+)\.(\d+)\.(\d+)/.exec(versionBanner) ?? []
  ).map(Number)
  return major * 1e6 + minor * 1e3 + patch < 1_009_001
}

export function parseSupportedVersions(answer: string): readonly CniVersion[] {
  const { supportedVersions } = parseObjectOrEmpty(answer)
  return Array.isArray(supportedVersions) ? supportedVersions.filter(isCniVersion) : []
}
