/** The table in which the kernel collects the prefixes that packets go to and come from. It changes no packet. */

import { type Address, bitsOf } from '../../ip/address.ts'
import { type Prefix, prefix } from '../../ip/prefix.ts'
import { families, ip, type Table, type TableContents } from './table.ts'

export interface ActivityWatch {
  /** An address inside one of `within`, which are all of one family, counts for its prefix of `length` bits. */
  readonly groups: readonly { readonly within: readonly Prefix[]; readonly length: number }[]
  readonly bridge: string
  /** Probes and echoes have this port here, and do not count. */
  readonly probePort: number
}

/** The first addresses of the prefixes with packets in the last `activitySeconds`. */
export type Activity = Readonly<Record<'sent' | 'heard', readonly Address[]>>

export const activitySeconds = 5
/** Beyond this, the kernel collects no further prefix until others expire. */
const prefixesMax = 16_384

export const activityTable: Table<ActivityWatch> = {
  name: 'activity',
  suffix: '-paths',
  part: 'paths',
  contents: contentsOf,
}

const directions = [
  { name: 'sent', hook: 'postrouting', link: 'oifname', port: 'sport', address: 'daddr' },
  { name: 'heard', hook: 'prerouting', link: 'iifname', port: 'dport', address: 'saddr' },
] as const

function contentsOf({ groups, bridge, probePort }: ActivityWatch): TableContents {
  return {
    sets: directions.flatMap(({ name }) =>
      families.map((v) => ({
        name: `${name}${v}`,
        type: `type ipv${v}_addr; size ${prefixesMax}; flags dynamic, timeout; timeout ${activitySeconds}s`,
        elements: [],
      })),
    ),
    chains: directions.map(({ name, hook, link, port, address }) => ({
      name,
      base: `type filter hook ${hook} priority 300`,
      rules: [
        `${link} "${bridge}" return`,
        `udp ${port} ${probePort} return`,
        ...groups.map(({ within, length }) => {
          const v = within[0]?.family ?? 4
          const field = `${ip[v]} ${address}`
          const [mask] = prefix(v, (1n << BigInt(bitsOf(v))) - 1n, length).text.split('/')
          const texts = within.map(({ text }) => text).join(', ')
          // A comparison is faster than a set of one.
          const match = within.length > 1 ? `{ ${texts} }` : texts
          return `${field} ${match} update @${name}${v} { ${field} & ${mask} }`
        }),
      ],
    })),
    marker: /update @sent/,
    bridge,
  }
}
