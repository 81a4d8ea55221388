/** Faults in which another program interferes with a host's routes, bridge or forwarding. */

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { ip, runInNamespace } from '../../lab/iproute.ts'
import { poll } from '../../lab/poll.ts'
import { chaosAddressPool } from '../pool.ts'
import { type FaultInjector, FaultNotApplicable, faultActivationTimeoutMs } from './fault.ts'

const bridge = 'starling0'
const foreignTable = 1_000
const foreignRouteCount = 50_000
const networkOctets = (index: number): string => `10.${index >> 8}.${index & 255}`

export const deleteRoutes: FaultInjector = async ({ host }) => {
  const count = (await host.routes()).length
  await host.ip('route flush proto 83')
  return async () => ({ what: 'routes deleted', count })
}

export const flushRoutesInsidePool: FaultInjector = async ({ host }) => {
  const count = (await host.routes()).length
  await host.ip(`route flush root ${chaosAddressPool} proto 83`)
  return async () => ({ what: 'routes flushed', count })
}

/**
 * Overwrites starling's routes with `unreachable` routes, as if another program had done so. The repair removes the
 * `unreachable` routes.
 */
export const overwriteRoutesAsUnreachable: FaultInjector = async ({ host }) => {
  const routes = await host.routes()
  for (const { dst } of routes) await host.ip(`route replace unreachable ${dst}`)
  return async () => {
    for (const { dst } of routes) await host.ip(`route del unreachable ${dst}`).catch(() => '')
    return { what: 'routes replaced', count: routes.length }
  }
}

export const dropBridgeAddress: FaultInjector = async ({ host }) => {
  const shown = await host.ip('-j -4 addr show dev starling0')
  const [link] = JSON.parse(shown) as { addr_info: { local: string; prefixlen: number }[] }[]
  const [held] = link?.addr_info ?? []
  if (!held) throw new FaultNotApplicable('its bridge has no address')
  await host.ip(`addr del ${held.local}/${held.prefixlen} dev starling0`)
  return async () => ({ what: 'addresses deleted', count: 1 })
}

/**
 * Turns IP forwarding off until the fault is repaired. The agent cannot turn it back on, because /proc/sys is
 * read-only in its container.
 */
export const disableIpForwarding: FaultInjector = sysctlFault('net.ipv4.ip_forward', 0)

export const deleteBridge: FaultInjector = async ({ host }) => {
  await host.ip(`link del ${bridge}`)
  return async () => {
    const check = () => host.ip(`link show dev ${bridge}`).catch(() => undefined)
    const isBack = await poll(check, faultActivationTimeoutMs)
    return { what: 'bridges that came back', count: isBack ? 1 : 0 }
  }
}

/** Adds a /32 unreachable route for another host's container, which overrides starling's route to that subnet. */
export const addMoreSpecificRoute: FaultInjector = async ({ cluster, host }) => {
  const other = cluster.hosts[(host.number + 1) % cluster.hosts.length]
  const address = other?.echoContainer.address
  if (address === undefined) throw new FaultNotApplicable('nothing is behind the other host')
  await host.ip(`route replace unreachable ${address}/32`)
  return async () => {
    const shown = await host.ip(`-j route show type unreachable ${address}/32`)
    await host.ip(`route del unreachable ${address}/32`)
    return { what: 'routes of somebody else', count: (JSON.parse(shown) as unknown[]).length }
  }
}

export const addForeignIpRule: FaultInjector = async ({ host, fault }) => {
  const table = foreignTable + fault.id
  await host.ip(`route add unreachable default table ${table}`)
  await host.ip(`rule add priority 100 to ${chaosAddressPool} lookup ${table}`)
  return async () => {
    const shown = await host.ip(`-j rule show table ${table}`)
    await host.ip(`rule del priority 100 to ${chaosAddressPool} lookup ${table}`)
    await host.ip(`route del unreachable default table ${table}`)
    return { what: 'rules', count: (JSON.parse(shown) as unknown[]).length }
  }
}

export const enableStrictRpFilter: FaultInjector = sysctlFault('net.ipv4.conf.all.rp_filter', 1)

/**
 * Flushes the nftables ruleset. The returned function restores other programs' tables, because Docker's name
 * resolution depends on them. It does not restore starling's tables.
 */
export const flushFirewall: FaultInjector = async ({ cluster, host }) => {
  const nft = (...words: string[]) => ip(`netns exec ${host.namespace} nft ${words.join(' ')}`)
  const before = await nft('list', 'ruleset')
  await nft('flush', 'ruleset')
  return async () => {
    const file = join(cluster.project.directory, `ruleset${host.number}`)
    const tables = before
      .split(/^(?=table )/m)
      .filter((table) => !/^table \S+ starling/.test(table))
    await writeFile(file, tables.join(''))
    await nft('-f', file)
    return { what: 'tables that were flushed', count: tables.length }
  }
}

export const addManyForeignRoutes: FaultInjector = async ({ cluster, host }) => {
  const lines = (verb: string) =>
    Array.from(
      { length: foreignRouteCount },
      (_, index) => `route ${verb} unreachable ${networkOctets(index)}.0/24 metric 4000\n`,
    ).join('')
  const file = join(cluster.project.directory, `routes${host.number}`)
  await writeFile(file, lines('add'))
  await host.ip(`-batch ${file}`)
  return async () => {
    await writeFile(file, lines('del'))
    await host.ip(`-batch ${file}`)
    return { what: 'routes', count: foreignRouteCount }
  }
}

function sysctlFault(sysctl: string, value: 0 | 1): FaultInjector {
  return async ({ host }) => {
    const shown = await runInNamespace(host.namespace, 'sysctl', '-w', `${sysctl}=${value}`)
    return async () => {
      await runInNamespace(host.namespace, 'sysctl', '-w', `${sysctl}=${1 - value}`)
      return { what: 'switches', count: shown.includes(`= ${value}`) ? 1 : 0 }
    }
  }
}
