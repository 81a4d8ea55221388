/** Edits the source of packages while they are bundled. An edit that stops matching fails the build. */

import { readFile } from 'node:fs/promises'
import type { Plugin } from 'esbuild'

export interface SourceEdit {
  readonly name: string
  readonly files: RegExp
  /** Needs the global flag. */
  readonly from: RegExp
  readonly to: string
  /** The number of matches in all these files together. */
  readonly count: number
}

/**
 * The first call of `localeCompare` loads collation rules, which takes 9 ms of CPU time and 2.6 MB. It is only used to
 * sort addresses and protocols.
 */
export const plainOrder: SourceEdit = {
  name: 'plain-order',
  files: /\/@libp2p\/peer-store\/dist\/src\/utils\/[\w-]+\.js$/,
  from: /return (\S+)\.localeCompare\((\S+)\);/g,
  to: 'return $1 < $2 ? -1 : 1;',
  count: 3,
}

/** libp2p learns from an exception that it has read all frames. Its stack trace takes 4 % of a busy agent's CPU time. */
export const quietEnd: SourceEdit = {
  name: 'quiet-end',
  files: /\/@libp2p\/utils\/dist\/src\/length-prefixed-decoder\.js$/,
  from: /while \(true\) \{/g,
  to: 'while (this.buffer.byteLength > 0) {',
  count: 1,
}

export const editing = ({ name, files, from, to, count }: SourceEdit): Plugin => ({
  name,
  setup: ({ onLoad, onEnd }) => {
    let found = 0
    onLoad({ filter: files }, async ({ path }) => {
      const source = await readFile(path, 'utf8')
      found += source.match(from)?.length ?? 0
      return { contents: source.replace(from, to) }
    })
    // Counting at the end also notices a file that has moved.
    onEnd(({ errors }) => {
      if (found === count || errors.length > 0) return undefined
      const text = `the edit ${name} matches ${found} times, not ${count}: adapt it to the package, or remove it`
      return { errors: [{ text }] }
    })
  },
})
