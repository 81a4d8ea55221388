/** Asks git which files differ from a base commit. */

import { spawnSync } from 'node:child_process'

/** The tests that take kernel modules away read them from a table on this page. */
const pageWithTestedTable = 'docs/reference/requirements.md'

export interface ChangedFile {
  readonly path: string
  /** True for a page whose headings and code blocks are as before. Real-host tests run only those. */
  readonly isProseOnly: boolean
}

export interface Difference {
  /** A commit, or a range such as `A..B`. */
  readonly base: string
  readonly files: readonly ChangedFile[]
}

/**
 * Compares the working tree with `base`, by default where this branch began. A range compares its two ends. Returns a
 * line that says what is wrong if git cannot.
 */
export function readDifference(root: string, wanted: string | undefined): Difference | string {
  const base = wanted ?? findBase(root)
  if (base === undefined) return '--changed needs git and a clone with a commit'
  const diff = (options: readonly string[], ...paths: readonly string[]) =>
    git(root, 'diff', '--no-renames', '--no-color', ...options, base, '--', ...paths)
  const changed = diff(['--name-only', '-z'])
  if (changed === undefined) return `git knows no commit '${base}': fetch it, or name another`
  const untracked = base.includes('..') ? '' : git(root, 'ls-files', '-zo', '--exclude-standard')
  const isProseOnly = (path: string): boolean =>
    path.endsWith('.md') && !touchesTestedText(path, diff(['-U1', '--no-ext-diff'], path) ?? '')
  const files = [
    ...splitPaths(changed).map((path) => ({ path, isProseOnly: isProseOnly(path) })),
    ...splitPaths(untracked).map((path) => ({ path, isProseOnly: false })),
  ]
  return { base, files }
}

/** A clone without a remote still remembers the commit at which its branch was created. */
function findBase(root: string): string | undefined {
  const branch = git(root, 'symbolic-ref', '--quiet', 'HEAD')?.trim() ?? 'HEAD'
  const commit =
    git(root, 'merge-base', 'HEAD', 'origin/main') ??
    git(root, 'merge-base', 'HEAD', '@{upstream}') ??
    git(root, 'reflog', 'show', '--format=%H', branch)?.trim().split('\n').at(-1)
  return git(root, 'rev-parse', '--short', commit?.trim() || 'HEAD')?.trim()
}

function touchesTestedText(page: string, patch: string): boolean {
  // A changed line next to a code block counts too, because it may split the block or hide it.
  const touchesCommands = /^(?:[-+](?:#|```)|[-+ ] {4})/m.test(patch)
  return touchesCommands || (page === pageWithTestedTable && /^[-+]\|/m.test(patch))
}

const splitPaths = (listed = ''): string[] => listed.split('\0').filter(Boolean)

/** Returns undefined if git fails. */
export function git(root: string, ...words: readonly string[]): string | undefined {
  // Set `safe.directory`, because git otherwise refuses to read a clone that belongs to another user.
  const { status, stdout } = spawnSync('git', ['-c', 'safe.directory=*', ...words], {
    cwd: root,
    encoding: 'utf8',
    maxBuffer: Number.POSITIVE_INFINITY,
  })
  return status === 0 ? stdout : undefined
}
