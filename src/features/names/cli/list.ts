/** Implements `starling names`. */

import { type Column, table } from '../../../cli/layout.ts'
import { listText } from '../../../cli/lists.ts'
import { ask, type Shared } from '../../../cli/session.ts'
import type { NameMessage } from '../../../wire/proto/starling.ts'

export const names = (shared: Shared): Promise<number> =>
  ask(shared, 'Names', {}, ({ names: all }) =>
    listText(table(all, nameColumns), 'no container has a name'),
  )

const nameColumns: readonly Column<NameMessage>[] = [
  { title: 'NAME', text: (each) => each.name },
  { title: 'ADDRESSES', text: ({ addresses }) => addresses.join(' ') },
  { title: 'NODE', text: ({ nodeName }) => nodeName, shorten: { to: 12, keep: 'start' } },
]
