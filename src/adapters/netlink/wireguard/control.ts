/** The operations that the kernel's WireGuard and wireguard-go have in common. */

import type {
  DevicePeer,
  PeerChange,
  PeerEndpoint,
} from '../../../core/paths/encryption/wireguard-peers.ts'

export interface DeviceSettings {
  readonly privateKey: Uint8Array
  readonly port: number
}

export interface DeviceContents extends DeviceSettings {
  readonly peers: readonly DevicePeer[]
}

/** Reads and configures a WireGuard device. Error messages never contain keys. */
export interface WireguardControl {
  read(): Promise<DeviceContents>
  writeSettings(settings: DeviceSettings): Promise<void>
  writePeers(changes: readonly PeerChange[]): Promise<void>
}

export const endpointText = ({ address: { family, text }, port }: PeerEndpoint): string =>
  `${family === 4 ? text : `[${text}]`}:${port}`
