/**
 * Names the agent's VXLAN and WireGuard devices, and its firewall tables. The names depend on the route protocol
 * number, so that agents with different numbers can share a host.
 */

export const tunnelDeviceName = (protocol: number): string =>
  `starling-x${protocolSuffix(protocol)}`

export const wireguardDeviceNameFor = (protocol: number): string =>
  `starling-w${protocolSuffix(protocol)}`

export const isTunnelOrWireguardDeviceName = (link: string): boolean =>
  /^starling-[xw]\d*$/.test(link)

export const firewallTableName = (protocol: number): string =>
  protocol === 83 ? 'starling' : `starling-${protocol}`

/** True if the name marks the bridge as starling's. Any other bridge may belong to the operator. */
export const isStarlingBridgeName = (bridge: string): boolean => bridge.startsWith('starling')

/** True for the names that container runtimes give to the bridges of their own networks. */
export const isRuntimeBridgeName = (link: string): boolean =>
  /^(docker0|docker_gwbridge|br-[0-9a-f]{12}|podman\d+|nerdctl0|nomad)$/.test(link)

const protocolSuffix = (protocol: number): string => (protocol === 83 ? '' : `${protocol}`)
