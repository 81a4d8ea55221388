/** WireGuard faults: the device goes down, its UDP port is blocked, or its key is replaced. */

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { restartAgent } from './agents.ts'
import { type FaultInjector, throwAgentUnresponsive } from './fault.ts'
import { dropFrames } from './network.ts'

/**
 * Sets the WireGuard device down. The kernel then drops the routes through it, so packets for other hosts' containers
 * match only the default route.
 */
export const takeWireguardDown: FaultInjector = async ({ host }) => {
  const count = (await host.routes()).length
  await host.ip('link set starling-w down')
  return async () => ({ what: 'routes that were lost', count })
}

export const blockWireguard: FaultInjector = ({ cluster, fault, host }) =>
  dropFrames(cluster, fault.id, [`ether daddr ${host.mac} udp dport 7873 counter drop`])

/** Replaces the host's WireGuard key, as docs/reference/encryption.md describes. */
export const replaceWireguardKey: FaultInjector = async (victims) => {
  const { host } = victims
  const before = (await host.callApi('Status').catch(throwAgentUnresponsive)).encryption?.publicKey
  await rm(join(host.stateDirectory, 'wireguard-secret'))
  const restarted = await restartAgent(victims)
  return async () => {
    await restarted()
    const { encryption } = await host.waitForConvergence()
    return { what: 'another key', count: encryption?.publicKey === before ? 0 : 1 }
  }
}
