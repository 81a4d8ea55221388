/** Checks that commands, scripts and links in README.md and docs/ exist. */

import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { test } from 'node:test'
import { benchmarks } from '../../bench/benchmarks.ts'
import { createProgram } from '../../src/cli/cli.ts'
import { allMessageCodes } from '../../src/cli/help.ts'
import { features } from '../../src/features/features.ts'
import { messageCatalogue } from '../all-features.ts'
import { leafCommands, subcommandThatWouldRun } from '../cli/command-line.ts'
import { anchorsIn, commandsIn, linksIn, npmScriptsIn } from './markdown.ts'

const root = new URL('../../', import.meta.url).pathname
const paths = [
  'README.md',
  'CONTRIBUTING.md',
  'SECURITY.md',
  ...globSync('docs/**/*.md', { cwd: root }),
]
const pages = paths.map((path) => ({ path, text: readFileSync(join(root, path), 'utf8') }))
const { scripts } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
  scripts: Readonly<Record<string, string>>
}

/** A sentence may name a command or a group of commands without arguments. */
const names = new Set(
  [...leafCommands(await createProgram(features))].flatMap(([name]) => [
    `starling ${name}`,
    `starling ${name.replace(/ .*/, '')}`,
  ]),
)

for (const { path, text } of pages) {
  test(`the commands in ${path} exist`, async () => {
    const { inCodeBlocks, inInlineCode } = commandsIn(text)
    const lines = [...inCodeBlocks, ...inInlineCode.filter((line) => !names.has(line))]
    const faults = await Promise.all(lines.map(faultOf))
    assert.deepEqual(
      faults.filter((fault) => fault !== ''),
      [],
    )
  })

  test(`the scripts in ${path} are in package.json`, () => {
    assert.deepEqual(
      npmScriptsIn(text).filter((name) => !Object.hasOwn(scripts, name)),
      [],
    )
  })

  test(`the links in ${path} lead somewhere`, () => {
    assert.deepEqual(
      linksIn(text).filter((link) => !leadsSomewhere(path, link)),
      [],
    )
  })
}

test('the index links to every page, and the README to the index', () => {
  const linksOf = (page: string) =>
    linksIn(readFileSync(join(root, page), 'utf8')).map((link) => join(page, '..', link))
  const linked = new Set([
    'README.md',
    ...linksOf('docs/README.md'),
    ...linksOf('README.md').filter((page) => !page.startsWith('docs/')),
    'docs/README.md',
  ])
  assert.deepEqual(
    paths.filter((path) => !linked.has(path)),
    [],
  )
  assert.ok(linksOf('README.md').includes('docs/README.md'))
})

test('each script in package.json is on some page, unless npm runs it by itself', () => {
  const known = new Set([
    ...['test', 'dependencies', 'prepare', 'prepack'],
    ...pages.flatMap(({ text }) => npmScriptsIn(text)),
  ])
  assert.deepEqual(
    Object.keys(scripts).filter((name) => !known.has(name)),
    [],
  )
})

test('benchmarks.md names each benchmark', () => {
  const page = readFileSync(join(root, 'docs/internals/benchmarks.md'), 'utf8')
  assert.deepEqual(
    Object.keys(benchmarks).filter((name) => !page.includes(`\`${name}\``)),
    [],
  )
})

/** Returns why no command takes `line`, or an empty string. Brackets and dots mark optional parts. */
async function faultOf(line: string): Promise<string> {
  try {
    await subcommandThatWouldRun(line.replace(/[[\]]|\.\.\./g, ''))
    const [, topic = ''] = /^starling help ([a-z][a-z -]*[a-z])/.exec(line) ?? []
    const isKnown =
      topic === '' ||
      allMessageCodes(messageCatalogue).includes(topic) ||
      names.has(`starling ${topic}`)
    return isKnown ? '' : `${line}: there is no such topic`
  } catch (error) {
    return `${line}: ${String(error)}`
  }
}

function leadsSomewhere(path: string, link: string): boolean {
  const [file = '', anchor] = link.split('#')
  const target = file === '' ? join(root, path) : join(root, path, '..', file)
  if (relative(root, target).startsWith('..') || !existsSync(target)) return false
  return anchor === undefined || anchorsIn(readFileSync(target, 'utf8')).has(anchor)
}
