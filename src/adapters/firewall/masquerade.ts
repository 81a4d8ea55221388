/** The table that gives containers' packets the host's address when they leave the cluster. */

import type { Masquerade } from '../../core/host/resources.ts'
import type { Prefix } from '../../core/ip/prefix.ts'
import type { TableContents } from './table.ts'

export const masqueradeContents = (masquerade: Masquerade): TableContents => ({
  sets: setsOf(masquerade),
  chain: 'postrouting',
  rules: ['type nat hook postrouting priority srcnat; policy accept;', ...rulesOf(masquerade)],
})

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

function setsOf({ sources, inside }: Masquerade): TableContents['sets'] {
  return ([4, 6] as const).flatMap((family) => {
    const type = `type ipv${family}_addr`
    const elements = (prefixes: readonly Prefix[]): string[] =>
      prefixes.filter((prefix) => prefix.family === family).map(({ text }) => text)
    return [
      { name: `sources${family}`, type, elements: elements(sources) },
      { name: `inside${family}`, type, elements: elements(inside) },
    ]
  })
}
