/** Reads the networks of a host that has no agent yet. */

import { getServers } from 'node:dns'
import { networkInterfaces } from 'node:os'
import { readProgramOutput } from '../../adapters/doctor/fact.ts'
import { readRoutes } from '../../adapters/doctor/routes.ts'
import { readDockerFacts } from '../../adapters/doctor/services.ts'
import type { Config } from '../../config/derived.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { type Prefix, parseInterfaceAddress, singleAddressPrefix } from '../../core/ip/prefix.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'
import { guessUplink } from '../doctor/gather.ts'

/**
 * Returns the prefixes that this host uses: its routes, addresses and name servers, and Docker's configured address
 * pools.
 */
export async function readPrefixesUsedByHost(): Promise<Prefix[]> {
  const [{ routes }, docker] = await Promise.all([readRoutes(), readDockerFacts(new Map())])
  const own = Object.values(networkInterfaces()).flatMap((all = []) =>
    all.map(({ cidr }) => cidr ?? ''),
  )
  const ranges = (docker.isKnown && docker.value.pools) || []
  return [
    ...routes.map(({ prefix }) => prefix),
    ...[...own, ...ranges].flatMap((text) => parseInterfaceAddress(text)?.prefix ?? []),
    ...getServers()
      .flatMap((text) => parseAddress(text) ?? [])
      .map(singleAddressPrefix),
  ]
}

/**
 * Predicts the agent's next hops: the addresses of this host through which other hosts will route to its containers.
 */
export async function guessHostAddresses(config: Config): Promise<string[]> {
  if (config.nextHops.length > 0) return config.nextHops.map(({ text }) => text)
  const routes = (await readRoutes()).routes.filter(
    ({ link }) => !/^(docker|podman|veth|br-)/.test(link),
  )
  const seeds = config.seeds.flatMap((seed) => parseSeedEndpoint(seed)?.host ?? [])
  const uplink = config.interface ?? guessUplink(routes, seeds, config.bridge)
  return (networkInterfaces()[uplink] ?? []).map(({ address }) => address)
}

/** Whether an interface exists. Falls back to `ip`, because Node does not list altnames. */
export const doesInterfaceExist = async (name: string): Promise<boolean> =>
  name in networkInterfaces() ||
  (await readProgramOutput('ip', 'link', 'show', 'dev', name)).isKnown
