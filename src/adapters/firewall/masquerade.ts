/** The table that gives containers' packets the host's address when they leave the cluster. */

import type { Prefix } from '../../core/ip/prefix.ts'
import type { Masquerade } from '../../core/kernel/resources.ts'
import type { TableContents } from './table.ts'

export const masqueradeContents = (masquerade: Masquerade): TableContents => ({
  sets: prefixSets({ sources: masquerade.sources, inside: masquerade.inside }),
  chains: [
    {
      name: 'postrouting',
      base: 'type nat hook postrouting priority srcnat',
      rules: [sparingProbes(masquerade.probePort), ...rulesOf(masquerade)],
    },
  ],
  sign: / masquerade$/m,
})

/** Only the host's own packets have no input interface. The rule uses no set, because sets lag behind the cluster. */
const sparingProbes = (port: number): string => `iif 0 udp sport ${port} return`

/** Destinations that are never outside: they are not forwarded, or have a different meaning on each link. */
const nowhere = {
  4: '169.254.0.0/16, 224.0.0.0/4, 255.255.255.255',
  6: 'fe80::/10, ff00::/8',
} as const

function rulesOf({ bridge }: Masquerade): string[] {
  const staying = ['lo', ...(bridge === '' ? [] : [bridge])].map((link) => `"${link}"`).join(', ')
  return ([4, 6] as const).map((family) => {
    const word = family === 4 ? 'ip' : 'ip6'
    return [
      `${word} saddr @sources${family}`,
      `${word} daddr != @inside${family}`,
      `${word} daddr != { ${nowhere[family]} }`,
      `oifname != { ${staying} }`,
      'masquerade',
    ].join(' ')
  })
}

/** Returns two sets for each list: `sources4` and `sources6`, for example. */
export const prefixSets = (
  lists: Readonly<Record<string, readonly Prefix[]>>,
): TableContents['sets'] =>
  ([4, 6] as const).flatMap((v) =>
    Object.entries(lists).map(([name, prefixes]) => ({
      name: `${name}${v}`,
      type: `type ipv${v}_addr; flags interval`,
      elements: prefixes.filter(({ family }) => family === v).map(({ text }) => text),
    })),
  )
