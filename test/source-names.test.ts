/** Checks that a file is named after its class, and that comments name only what exists. */

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { test } from 'node:test'
import { projectRoot } from './project-root.ts'

const readFiles = (glob: string): [path: string, text: string][] =>
  globSync(glob, { cwd: projectRoot }).map((path) => [
    path,
    readFileSync(join(projectRoot, path), 'utf8'),
  ])

const sources = readFiles(
  '{build.ts,{src,test,simulations,bench,packaging,setup,native}/**/*.{ts,tsx,c,proto}}',
)
const commentLines = /^ *(?:\/\/|\/\*|\* ).*/gm
const prose = [
  ...sources.map(([path, text]) => [path, text.match(commentLines)?.join('\n') ?? ''] as const),
  ...readFiles('docs/internals/*.md'),
]

test('a source file that exports a class is named after it', () => {
  const misnamed = sources.flatMap(([path, text]) => {
    const classes = (text.match(/(?<=^export class )\w+/gm) ?? []).filter(
      (name) => !/(Error|Failure)$/.test(name),
    )
    if (!path.startsWith('src/') || classes.length === 0) return []
    return classes.some((name) => isNamedAfter(path, name)) ? [] : `${path}: ${classes}`
  })
  assert.deepEqual(misnamed, [])
})

test('every source file that a comment or a page on internals names exists', () => {
  const isFound = (name: string, from: string): boolean =>
    sources.some(([path]) => `/${path}`.endsWith(`/${name}`) || path === join(dirname(from), name))
  assert.deepEqual(findInProse(/(?<![\w.+/*}-])[\w.+/-]*\w\.tsx?\b/g, isFound), [])
})

test('every quoted identifier in a comment or a page on internals occurs in the code', () => {
  const words = new Set(
    sources.flatMap(([, text]) => text.replace(commentLines, '').match(/#?\w+/g) ?? []),
  )
  // Only private names and those in camel case, because plain words are mostly commands and examples.
  const identifiers = /(?<=`|`[\w.#]+\.)(?:#[a-z]\w+|[A-Za-z][a-z\d]+(?:[A-Z][a-z\d]+)+)(?=[`.(])/g
  assert.deepEqual(
    findInProse(identifiers, (word) => words.has(word)),
    [],
  )
})

/** True if the file has the class's name in kebab case. Words that its folders have may be left out. */
function isNamedAfter(path: string, className: string): boolean {
  const singular = (word: string): string => word.replace(/s$/, '')
  const folderWords = dirname(path).split(/[/-]/).map(singular)
  const pattern = className
    .split(/(?=[A-Z])/)
    .map((word) => word.toLowerCase())
    .map((word) => (folderWords.includes(singular(word)) ? `(${word}-)?` : `${word}-`))
  return new RegExp(`^${pattern.join('')}$`).test(`${basename(path, '.ts')}-`)
}

/** Lists the matches of `pattern` that name nothing, each with its file. */
function findInProse(pattern: RegExp, isFound: (name: string, from: string) => boolean): string[] {
  return prose.flatMap(([path, text]) =>
    (text.match(pattern) ?? []).flatMap((name) => (isFound(name, path) ? [] : `${path}: ${name}`)),
  )
}
