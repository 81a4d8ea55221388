/** Gives cut and edited journals to both readers: the program's, and the package's in the shell. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { existsSync, globSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import { isContainerListFile, isStateFile } from '../../../src/adapters/store/state-files.ts'
import {
  fieldsByKind,
  fileEntry,
  type JournalEntry,
  keyOf,
} from '../../../src/cli/changes/entry.ts'
import { formatJournal, journalFileAt } from '../../../src/cli/changes/journal-file.ts'
import { projectRoot } from '../../project-root.ts'
import { fc } from '../../seed.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-readers-'))
after(() => rmSync(directory, { recursive: true }))

/** Runs a script beside the functions of postrm, which touch nothing until they are called. */
async function runInShell(script: string, ...words: string[]): Promise<string> {
  const functions = join(projectRoot, 'packaging/debian/undo-journal.sh')
  const options = { cwd: directory, maxBuffer: 2 ** 26 }
  const all = ['-c', `. "$0"\n${script}`, functions, ...words]
  const { stdout, stderr } = await promisify(execFile)('sh', all, options)
  assert.equal(stderr, '')
  return stdout
}

interface Reading {
  readonly entries: readonly string[]
  readonly damaged: number
}

async function readWithBoth(journals: readonly Buffer[]): Promise<[Reading, Reading][]> {
  const paths = journals.map((bytes, at) => {
    writeFileSync(join(directory, `journal-${at}`), bytes)
    return join(directory, `journal-${at}`)
  })
  const printed = await runInShell(
    `undo_entry() { (IFS=$tab; printf 'undo %s\\n' "$*"); }
    for path; do read_journals "$path" | undo_journal none; echo end; done`,
    ...paths,
  )
  const byShell = printed.split(/^end\n/m).map((text) => ({
    entries: text.match(/(?<=^undo )[^\n]*/gm) ?? [],
    damaged: text.match(/^starling: ignored a damaged line/gm)?.length ?? 0,
  }))
  return Promise.all(
    paths.map(async (path, at): Promise<[Reading, Reading]> => {
      const { entries, otherLines } = await journalFileAt(path, 83).read()
      const damaged = otherLines.filter((line) => !line.startsWith('#')).length
      return [{ entries: entries.map(keyOf), damaged }, byShell[at] ?? assert.fail()]
    }),
  )
}

const entries: JournalEntry[] = [
  {
    area: 'networks',
    kind: 'network',
    runtime: 'docker',
    socket: 'unix:///a b',
    name: 'n',
    driver: 'd',
  },
  { area: 'plugins', kind: 'directory', path: '/etc/cni/$(touch run) * é' },
  { area: 'agent', kind: 'link', name: 'starling0' },
  { area: 'firewall', kind: 'ufw', rule: 'allow 7871/tcp' },
  { area: 'settings', ...fileEntry('/var/lib/starling/x', '') },
]
const whole = Buffer.from(formatJournal({ entries, otherLines: [] }))

test('cut at any byte, a journal gives its whole lines, and the rest is named', async () => {
  const cuts = Array.from({ length: whole.length + 1 }, (_, length) => whole.subarray(0, length))
  for (const [length, readings] of (await readWithBoth(cuts)).entries()) {
    const hasWholeEnd = length === 0 || whole[length] === 10 || whole[length - 1] === 10
    const count = whole.subarray(0, length + 1).filter((byte) => byte === 10).length
    const expected = { entries: entries.slice(0, count).map(keyOf), damaged: Number(!hasWholeEnd) }
    assert.deepEqual(readings, [expected, expected], `cut after ${length} bytes`)
  }
  assert.ok(!existsSync(join(directory, 'run')))
})

test('an edit never makes a new entry, and both readers take the same ones', async () => {
  const anyEdit = fc.record({
    at: fc.nat(whole.length),
    removed: fc.nat(30),
    added: fc.constantFrom(
      '',
      ' ',
      '\t',
      '\n',
      '\r\n',
      '#',
      '/',
      '\\',
      '; touch run',
      '`touch run`',
    ),
  })
  const edited = fc
    .sample(anyEdit, 150)
    .map(({ at, removed, added }) =>
      Buffer.concat([whole.subarray(0, at), Buffer.from(added), whole.subarray(at + removed)]),
    )
  for (const [at, [program, shell]] of (await readWithBoth(edited)).entries()) {
    assert.deepEqual(shell, program, String(edited[at]))
    for (const entry of program.entries) assert.ok(entries.map(keyOf).includes(entry), entry)
  }
  assert.ok(!existsSync(join(directory, 'run')))
})

test('a journal that was saved on Windows is whole', async () => {
  const saved = Buffer.from(`\uFEFF${whole}\n# mine\n`.replaceAll('\n', '\r\n'))
  const expected = { entries: entries.map(keyOf), damaged: 0 }
  assert.deepEqual(await readWithBoth([saved]), [[expected, expected]])
})

test('the shell knows each kind, with its number of fields', async () => {
  const cases = await runInShell(`sed -n "/^undo_entry/,/^}/s/^ *'\\([^']*\\)').*/\\1/p" "$0"`)
  const kinds = Object.entries(fieldsByKind).map(([kind, { length }]) => `${kind} ${length + 1}`)
  assert.deepEqual(cases.trim().split('\n'), kinds)
})

test('the shell removes a file only as it was written, and a directory only if it is empty', async () => {
  const at = (name: string) => join(directory, 'files', name)
  mkdirSync(at('empty'), { recursive: true })
  for (const name of ['-ours *', 'edited']) writeFileSync(at(name), name)
  const own = [
    ...[fileEntry(at('-ours *'), 'former'), fileEntry(at('-ours *'), '-ours *')],
    ...[fileEntry(at('edited'), 'ours'), fileEntry(at(''), '')],
    ...[at('empty'), at('')].map((path) => ({ kind: 'directory', path }) as const),
  ].map((entry): JournalEntry => ({ ...entry, area: 'plugins' }))
  writeFileSync(join(directory, 'journal'), formatJournal({ entries: own, otherLines: [] }))
  const printed = await runInShell('read_journals journal | undo_journal none')
  assert.deepEqual(globSync(at('*')), [at('edited')])
  assert.deepEqual(printed.match(/(?<=kept )[^,]*/g), [at(''), at('edited')])
})

test('the shell takes the same files for state as the program does', async () => {
  const node = '12D3KooWLMwgdFhRXS38NhBc8fdLZ3ZGxA2HpbzwLQXozhcBM7Hs'
  const stems = [
    ...['identity', 'wireguard-secret', 'own', 'known', 'leases', 'lock', 'reserve', 'firewall'],
    ...['docker-network', 'docker-labels', 'compose-projects', 'compose-a_b.c-d.hosts'],
    ...['compose-a.b.resolv', 'kubernetes.yaml', '.doctor-1-2', 'notes', 'old/own', node],
    ...[`lists/${node}`, 'lists/own'],
  ]
  const endings = [
    '',
    '.bak',
    '-wal',
    '.7.tmp',
    '.0a1b.7.tmp',
    '.7.tmp-journal',
    '.unreadable-1-shm',
  ]
  const names = stems.flatMap((stem) => endings.map((ending) => stem + ending))
  const at = (name: string) => join(directory, 'state', name)
  for (const name of names) {
    mkdirSync(dirname(at(name)), { recursive: true })
    writeFileSync(at(name), '')
  }
  await runInShell('remove_state state')
  const isOwn = (name: string) =>
    name.startsWith('lists/') ? isContainerListFile(name.slice(6)) : isStateFile(name)
  assert.deepEqual(
    names.filter((name) => !existsSync(at(name))),
    names.filter(isOwn),
  )
})
