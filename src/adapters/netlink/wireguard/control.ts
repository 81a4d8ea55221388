/** The operations that the kernel's WireGuard and wireguard-go have in common. */

import type {
  PeerEndpoint,
  WireguardDevicePeer,
  WireguardPeerChange,
} from '../../../core/paths/encryption/wireguard-peer-planner.ts'

export interface WireguardDeviceSettings {
  readonly privateKey: Uint8Array
  readonly port: number
}

export interface WireguardDeviceState extends WireguardDeviceSettings {
  readonly peers: readonly WireguardDevicePeer[]
}

/** Reads and configures a WireGuard device. Error messages never contain keys. */
export interface WireguardControl {
  read(): Promise<WireguardDeviceState>
  writeSettings(settings: WireguardDeviceSettings): Promise<void>
  writePeers(changes: readonly WireguardPeerChange[]): Promise<void>
}

export const formatEndpoint = ({ address: { family, text }, port }: PeerEndpoint): string =>
  `${family === 4 ? text : `[${text}]`}:${port}`
