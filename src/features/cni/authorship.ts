/**
 * Tells starling's files in a runtime's directories from the operator's. A Pod or a container that writes them has no
 * journal, so each file has to show that by itself.
 */

import { hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { isRegularFile, wasEditedInPlace } from '../../adapters/host/own-files.ts'
import { objectOrEmpty, parseObjectOrEmpty } from '../../wire/files/foreign-json.ts'
import { decodeText } from '../../wire/files/text.ts'
import {
  conflistFileName,
  formatConflist,
  ipamPluginName,
  optionalPlugins,
} from './wire/conflist.ts'
import { isCniVersion } from './wire/network-config.ts'

/** Adds a checksum, which runtimes ignore, and which no longer fits once the network has been edited or renamed. */
export function addChecksum(conflist: string): string {
  const starlingChecksum = hash('sha256', conflist).slice(0, 16)
  return formatJson({ ...parseObjectOrEmpty(conflist), starlingChecksum })
}

/** Returns the network's name if starling can write the file again without losing an edit. */
export function readUneditedNetworkName(path: string): string | undefined {
  if (!isRegularFile(path)) return undefined
  const { starlingChecksum, ...network } = parseObjectOrEmpty(decodeText(readFileSync(path)))
  const name = String(network.name)
  const isUnedited =
    starlingChecksum === undefined
      ? formatJson(network) === formatAsGenerated(network) && !wasEditedInPlace(path)
      : formatJson({ ...network, starlingChecksum }) === addChecksum(formatJson(network))
  return isUnedited && basename(path) === conflistFileName(name) ? name : undefined
}

/** Without a checksum, a file with another name than the default may be the operator's copy. */
export function isOwnNetworkFile(path: string): boolean {
  const name = readUneditedNetworkName(path)
  if (name === undefined) return false
  return name === 'starling' || decodeText(readFileSync(path)).includes('"starlingChecksum"')
}

/** True for any version of the plugin, whatever the file's name. */
export function isOwnPlugin(path: string): boolean {
  if (!isAsInstalled(path)) return false
  const contents = readFileSync(path)
  return contents.toString('latin1', 0, 4) === '\x7fELF' && contents.includes('STARLING_CNI_SOCKET')
}

export const isOwnSocketFile = (path: string): boolean =>
  isAsInstalled(path) && /^\/.*\/cni\.sock\n$/.test(readFileSync(path, 'utf8'))

export const isAsInstalled = (path: string): boolean =>
  isRegularFile(path) && !wasEditedInPlace(path)

/** Up to 0.5.0, files have no checksum. Returns what starling would have written for the network's own values. */
function formatAsGenerated(network: Readonly<Record<string, unknown>>): string {
  const plugins = arrayOrEmpty(network.plugins).map(objectOrEmpty)
  const { bridge, mtu } = plugins[0] ?? {}
  return formatConflist({
    name: String(network.name),
    bridge: String(bridge),
    mtu: typeof mtu === 'number' ? mtu : undefined,
    further: optionalPlugins.filter((name) => plugins.some(({ type }) => type === name)),
    dns: plugins.some(({ type }) => type === ipamPluginName),
    failsAtCheck: network.disableCheck === true,
    versions: arrayOrEmpty(network.cniVersions ?? [network.cniVersion]).filter(isCniVersion),
  })
}

const arrayOrEmpty = (value: unknown): unknown[] => (Array.isArray(value) ? value : [])

const formatJson = (value: object): string => `${JSON.stringify(value, undefined, 2)}\n`
