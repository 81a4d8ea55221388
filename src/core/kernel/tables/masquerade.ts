/** The nftables table that masquerades containers' packets when they leave the cluster. */

import type { Prefix } from '../../ip/prefix.ts'
import { buildNftPrefixSets, type NftTableContents, type NftTableDefinition } from './table.ts'

/** Packets from `sources` leave with the host's address, unless they go to `inside`. */
export interface DesiredMasqueradeState {
  readonly sources: readonly Prefix[]
  /** The cluster's prefixes, sorted and disjoint. */
  readonly inside: readonly Prefix[]
  /** The name of the container bridge. Traffic that stays on this bridge is not masqueraded. */
  readonly bridge: string
  /** The UDP port of path probes. Packets that the host itself sends from this port are never translated. */
  readonly probePort: number
}

export const masqueradeTable: NftTableDefinition<DesiredMasqueradeState> = {
  name: 'masquerade',
  suffix: '',
  part: 'masquerade',
  contents: buildMasqueradeTable,
}

function buildMasqueradeTable(masquerade: DesiredMasqueradeState): NftTableContents {
  return {
    sets: buildNftPrefixSets({ sources: masquerade.sources, inside: masquerade.inside }),
    chains: [
      {
        name: 'postrouting',
        base: 'type nat hook postrouting priority 100',
        rules: [probeExemptionRule(masquerade.probePort), ...masqueradeRules(masquerade)],
      },
    ],
    marker: / masquerade$/m,
    bridge: masquerade.bridge,
  }
}

/**
 * Exempts this host's path probes from masquerading; `iif 0` matches locally generated packets. The rule recognizes
 * probes by their UDP port. Matching by address could miss some, because the table's address sets lag behind changes
 * in the cluster.
 */
const probeExemptionRule = (port: number): string => `iif 0 udp sport ${port} return`

/** Link-local, multicast and broadcast destinations, which are never masqueraded. */
const neverMasqueraded = {
  4: '169.254.0.0/16, 224.0.0.0/4, 255.255.255.255',
  6: 'fe80::/10, ff00::/8',
} as const

function masqueradeRules({ bridge }: DesiredMasqueradeState): string[] {
  const localInterfaces = ['lo', ...(bridge === '' ? [] : [bridge])]
    .map((link) => `"${link}"`)
    .join(', ')
  return ([4, 6] as const).map((family) => {
    const familyKeyword = family === 4 ? 'ip' : 'ip6'
    return [
      `${familyKeyword} saddr @sources${family}`,
      `${familyKeyword} daddr != @inside${family}`,
      `${familyKeyword} daddr != { ${neverMasqueraded[family]} }`,
      `oifname != { ${localInterfaces} }`,
      'masquerade',
    ].join(' ')
  })
}
