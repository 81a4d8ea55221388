/** Finds the files that a test depends on: those that it imports or names in a string, and theirs in turn. */

import { readFileSync, statSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** Types are erased before a test runs, so only the type checker depends on them. */
const typeImports = /^(?:import|export) type\b[^'=]*from '[^']*'/gm
/** A path, or a command line that begins with one. */
const pathLiterals = /(?<=')[\w.+/-]+(?=[' ])/g
/** How the sources name a script that the build turns into a file of its own. */
const separateScripts = /`(\S+)\$\{extname\(import\.meta\.url\)\}`/g

export class Dependencies {
  readonly #root: string
  readonly #namedByFile = new Map<string, readonly string[]>()

  constructor(root: string) {
    this.#root = root
  }

  /** Includes `file` itself. What `isFollowed` rejects is left out, unless `file` itself names it. */
  of(file: string, isFollowed: (path: string) => boolean = () => true): ReadonlySet<string> {
    const found = new Set([file])
    for (const each of found)
      for (const named of this.#namedBy(each)) if (isFollowed(named)) found.add(named)
    return new Set([...found, ...this.#namedBy(file)])
  }

  #namedBy(file: string): readonly string[] {
    const named = this.#namedByFile.get(file) ?? this.#read(file)
    this.#namedByFile.set(file, named)
    return named
  }

  /** Keeps paths that do not exist, so that a deleted file selects the tests that still name it. */
  #read(file: string): readonly string[] {
    const path = join(this.#root, file)
    if (!/\.(tsx?|[ch])$/.test(file) || !statSync(path, { throwIfNoEntry: false })?.isFile())
      return []
    const source = readFileSync(path, 'utf8')
    const literals = /\.[ch]$/.test(file)
      ? source.match(/(?<=^#include ")[^"]+/gm)
      : source.replace(typeImports, '').replace(separateScripts, "'$1.ts'").match(pathLiterals)
    // A path is relative to the file or to the project. A name without a dot or a slash is most likely just a word.
    return (
      (literals ?? [])
        .filter((literal) => /[./]/.test(literal) && !literal.startsWith('/'))
        .flatMap((literal) => [join(dirname(file), literal), join(literal)])
        .filter((named) => !named.startsWith('..'))
        // The sources name pages only in their messages, and packages only copy them.
        .filter((named) => !named.endsWith('.md') || file.startsWith('test/'))
    )
  }
}
