/** Faults of encryption: the device, its port and its key. */

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { restartAgent } from './agents.ts'
import { type Play, unanswered } from './fault.ts'
import { cut } from './lines.ts'

/** Sets the WireGuard device down. The kernel then drops its routes, which leaves only the default route. */
export const downWireguard: Play = async ({ host }) => {
  const count = (await host.routes()).length
  await host.ip('link set starling-w down')
  return async () => ({ what: 'routes that were lost', count })
}

export const blockWireguard: Play = ({ site, fault, host }) =>
  cut(site, fault.id, [`ether daddr ${host.mac} udp dport 7873 counter drop`])

/** Replaces the host's WireGuard key, as docs/guides/encryption.md describes. */
export const newKey: Play = async (victims) => {
  const { host } = victims
  const before = (await host.ask('Status').catch(unanswered)).encryption?.publicKey
  await rm(join(host.state, 'wireguard-secret'))
  const restarted = await restartAgent(victims)
  return async () => {
    await restarted()
    const { encryption } = await host.converged()
    return { what: 'another key', count: encryption?.publicKey === before ? 0 : 1 }
  }
}
