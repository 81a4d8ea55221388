/**
 * The nftables table that keeps the container bridge apart from Docker's other networks.
 *
 * Docker's own isolation cannot do that: our accept rules come before it, and Docker 29 leaves it out for a network
 * that takes routed packets. The rules name the bridges that are not Docker's, so they also cover a network that is
 * created while no agent runs.
 */

import type { Prefix } from '../../ip/prefix.ts'
import {
  isInterfaceNameUsableInRules,
  type NftTableContents,
  type NftTableDefinition,
  nftKeywordByFamily,
} from './table.ts'

export interface DockerNetworkSeparation {
  readonly bridge: string
  /** If the bridge also carries other machines, the addresses by which containers are recognized. */
  readonly subnets: readonly Prefix[] | undefined
  /** The host's interfaces that do not belong to Docker. */
  readonly otherLinks: readonly string[]
  /** The bridges of Docker's networks that may reach the outside, and so published ports and service addresses. */
  readonly externalBridges: readonly string[]
}

export const dockerNetworksTable: NftTableDefinition<DockerNetworkSeparation> = {
  name: 'dockerNetworks',
  suffix: '-docker',
  part: 'opening',
  contents: buildDockerNetworksTable,
}

function buildDockerNetworksTable(separation: DockerNetworkSeparation): NftTableContents {
  const { bridge, subnets, otherLinks, externalBridges } = separation
  const linkSet = (links: readonly string[]) =>
    `{ ${[...new Set([bridge, ...links.filter(isInterfaceNameUsableInRules)])].map((link) => `"${link}"`).join(', ')} }`
  const containerMatches = (end: 'saddr' | 'daddr') =>
    subnets?.map(({ family, text }) => ` ${nftKeywordByFamily[family]} ${end} ${text}`) ?? ['']
  const notDockers = linkSet(otherLinks)
  return {
    sets: [],
    chains: [
      { name: 'to-docker', rules: ['ct status dnat accept', 'drop'] },
      {
        name: 'from-docker',
        rules: [
          'ct status dnat ct direction reply accept',
          `ct status dnat iifname ${linkSet(externalBridges)} accept`,
          'drop',
        ],
      },
      {
        name: 'forward',
        // Run after Docker's chains, so that they see and count the same packets as without this table.
        base: 'type filter hook forward priority 1',
        rules: [
          ...containerMatches('saddr').map(
            (match) =>
              `meta oifkind "bridge" iifname "${bridge}" oifname != ${notDockers}${match} goto to-docker`,
          ),
          ...containerMatches('daddr').map(
            (match) =>
              `meta iifkind "bridge" oifname "${bridge}" iifname != ${notDockers}${match} goto from-docker`,
          ),
        ],
      },
    ],
    marker: / goto from-docker$/m,
    bridge,
  }
}
