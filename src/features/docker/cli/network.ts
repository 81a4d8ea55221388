/** Defines the Docker network that attaches containers to starling's bridge. */

import type { Place } from '../../../cli/network-place.ts'
import type { Network } from '../engine.ts'

export const ipamDriver = 'starling'

const option = (name: string): string => `com.docker.network.bridge.${name}`
const bridgeName = option('name')
const mtuOption = 'com.docker.network.driver.mtu'
/** Docker's default. */
const dockerMtu = 1_500

/** `version`: as reported by dockerd. */
export function wantedNetwork(facts: Place & { readonly version: string }): Network {
  const { name, bridge, subnets, version, mtu = dockerMtu } = facts
  const families = ([4, 6] as const).filter((family) =>
    subnets.some((subnet) => subnet.includes(':') === (family === 6)),
  )
  // From version 28, Docker drops packets that are routed to containers, except to published ports. Version 27 does not
  // know this mode.
  const modes = majorOf(version) >= 28 ? families : []
  return {
    name,
    driver: 'bridge',
    ipamDriver,
    subnets,
    families,
    options: new Map([
      // Otherwise Docker would create a second bridge with the same subnet, and half of the containers would be
      // unreachable.
      [bridgeName, bridge],
      // Other hosts must see the containers' own addresses.
      [option('enable_ip_masquerade'), 'false'],
      ...modes.map((family) => [option(`gateway_mode_ipv${family}`), 'nat-unprotected'] as const),
      // With a larger MTU than the uplink's, TCP would stall.
      ...(mtu === dockerMtu ? [] : [[mtuOption, `${mtu}`] as const]),
    ]),
  }
}

/** From version 28, Docker supports networks without IPv4. */
export const canLackIPv4 = (version: string): boolean => majorOf(version) >= 28

export function createCommand(network: Network): string {
  const { name, driver, subnets, families, options } = network
  return [
    'docker network create',
    `--driver ${driver}`,
    `--ipam-driver ${network.ipamDriver}`,
    ...(families.includes(4) ? [] : ['--ipv4=false']),
    ...(families.includes(6) ? ['--ipv6'] : []),
    ...subnets.map((subnet) => `--subnet ${subnet}`),
    ...[...options].map(([key, value]) => `--opt ${key}=${value}`),
    name,
  ].join(' ')
}

/** How an existing network compares with the wanted one. */
export type Obstacle =
  | { readonly type: 'nothing' }
  | { readonly type: 'there' }
  | { readonly type: 'differs'; readonly how: string }
  | { readonly type: 'bridge-in-use'; readonly by: string }

export function obstacleTo(wanted: Network, existing: readonly Network[]): Obstacle {
  const namesake = existing.find(({ name }) => name === wanted.name)
  if (namesake) {
    const how = difference(namesake, wanted)
    return how === '' ? { type: 'there' } : { type: 'differs', how }
  }
  const user = existing.find(
    ({ options, subnets }) =>
      options.get(bridgeName) === wanted.options.get(bridgeName) ||
      subnets.some((subnet) => wanted.subnets.includes(subnet)),
  )
  return user ? { type: 'bridge-in-use', by: user.name } : { type: 'nothing' }
}

/** Describes the first difference, or returns an empty text. Additional options do not matter. */
function difference(is: Network, wanted: Network): string {
  const facts: readonly (readonly [string, string, string])[] = [
    ['driver', is.driver, wanted.driver],
    ['IPAM driver', is.ipamDriver, wanted.ipamDriver],
    ['subnet', listText(is.subnets), listText(wanted.subnets)],
    [
      'address family',
      listText(is.families.map(familyText)),
      listText(wanted.families.map(familyText)),
    ],
    ...[...wanted.options]
      // A smaller MTU than possible also works.
      .filter(([key]) => key !== mtuOption || mtuIn(is) > mtuIn(wanted))
      .map(([key, value]) => [`option ${key}`, is.options.get(key) ?? '', value] as const),
  ]
  const [first] = facts.filter(([, has, wants]) => has !== wants)
  if (!first) return ''
  const [what, has, wants] = first
  return `its ${what} is ${has || 'not set'} and must be ${wants}`
}

const mtuIn = ({ options }: Network): number => Number(options.get(mtuOption) ?? dockerMtu)

const listText = (texts: readonly string[]): string => [...texts].sort().join(' and ')

const familyText = (family: 4 | 6): string => `IPv${family}`

const majorOf = (version: string): number => Number.parseInt(version, 10) || 0
