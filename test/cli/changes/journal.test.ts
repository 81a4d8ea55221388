/** Tests the journal with real files. */

import assert from 'node:assert/strict'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { entriesForNewDirectories, fileEntry } from '../../../src/cli/changes/entry.ts'
import { HostChanges } from '../../../src/cli/changes/host-changes.ts'
import { type JournalFile, journalFileAt } from '../../../src/cli/changes/journal-file.ts'
import { creationOfSettings, rewriteFile } from '../../../src/cli/changes/settings.ts'
import { StepReporter } from '../../../src/cli/step-reporter.ts'
import { hostWith } from './host.ts'

function makeSite(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'starling-journal-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'starling/journal')
  /** Each command reads the file afresh. */
  const command = (overrides: Partial<JournalFile> = {}) => {
    const steps = new StepReporter(['--json'])
    const file = { ...journalFileAt(path, 83), ...overrides }
    const changes = new HostChanges(hostWith({}, steps), file)
    const undoAll = async () => {
      await changes.undo(await changes.journal.list('settings'))
      return steps.reported.map(({ text }) => text)
    }
    return { changes, journal: changes.journal, undoAll }
  }
  const create = (file: string, text = 'ours') =>
    command().changes.apply('settings', [creationOfSettings(new Map([[file, text]]))])
  return { directory, path, command, create, at: (name: string) => join(directory, name) }
}

test('files with odd names go, then their new directories, and then the journal', async (t) => {
  const { directory, path, command, create, at } = makeSite(t)
  await command().journal.record('settings', entriesForNewDirectories(at("it's/$(new) *")))
  await create(at("it's/$(new) */-a b"))
  assert.equal(statSync(path).mode & 0o777, 0o600)
  await command().undoAll()
  assert.deepEqual(readdirSync(directory), [])
})

test('a new directory stays if somebody else uses it', async (t) => {
  const { directory, path, command, at } = makeSite(t)
  await command().journal.record('settings', entriesForNewDirectories(at('cni')))
  mkdirSync(at('cni/theirs'), { recursive: true })
  assert.deepEqual(await command().undoAll(), [])
  assert.deepEqual([readdirSync(directory), existsSync(path)], [['cni'], false])
})

test('a file stays, and is named, once it has been edited or replaced', async (t) => {
  const { directory, command, create, at } = makeSite(t)
  for (const name of ['edited', 'folder', 'link']) await create(at(name))
  writeFileSync(at('edited'), '\n', { flag: 'a' })
  for (const name of ['folder', 'link']) rmSync(at(name))
  mkdirSync(at('folder'))
  writeFileSync(at('target'), 'ours')
  symlinkSync(at('target'), at('link'))
  const printed = await command().undoAll()
  assert.deepEqual(readdirSync(directory), ['edited', 'folder', 'link', 'target'])
  assert.equal(printed.filter((text) => /^kept .*or changed/.test(text)).length, 3)
})

test("a file that starling rewrites stays starling's, and the operator's stays theirs", async (t) => {
  const { directory, command, create, at } = makeSite(t)
  for (const name of ['ours', 'edited']) await create(at(name))
  for (const name of ['edited', 'theirs', 'key']) writeFileSync(at(name), 'mine')
  for (const name of ['ours', 'edited', 'theirs', 'key'])
    await rewriteFile(command().journal, {
      path: at(name),
      contents: 'new',
      takesOver: name === 'key',
    })
  await command().undoAll()
  assert.deepEqual(readdirSync(directory), ['edited', 'theirs'])
})

test('a write that was cut off leaves neither version nor its draft behind', async (t) => {
  const { directory, command, create, at } = makeSite(t)
  await create(at('settings'))
  await command().journal.record('settings', [fileEntry(at('settings'), 'next')])
  writeFileSync(at('settings.starling-draft'), 'ne')
  writeFileSync(at('settings.draft'), 'mine')
  assert.doesNotMatch((await command().undoAll()).join(), /kept/)
  assert.deepEqual(readdirSync(directory), ['settings.draft'])
})

test("only starling's line leaves the operator's file", async (t) => {
  const { command, at } = makeSite(t)
  const path = at('variables')
  const before = Buffer.from('# caf\xe9\nSTARLING_NAME=mine\n', 'latin1')
  await command().journal.record('settings', [{ kind: 'line', path, text: 'STARLING_CONFIG=/é' }])
  writeFileSync(path, Buffer.concat([before, Buffer.from('\nSTARLING_CONFIG=/é\nA=b\n')]))
  await command().undoAll()
  assert.equal(readFileSync(path, 'latin1'), `${before.toString('latin1')}A=b\n`)
})

test('an undo that fails stays for the next attempt, and does not stop the others', async (t) => {
  const { directory, command, create, at } = makeSite(t)
  for (const name of ['first', 'second']) await create(at(name))
  mkdirSync(at('second.starling-draft'))
  const { journal, undoAll } = command()
  assert.match((await undoAll()).join('\n'), /^cannot remove .*second.*\nremoved .*first$/)
  assert.ok(journal.hasFailed)
  rmSync(at('second.starling-draft'), { recursive: true })
  await command().undoAll()
  assert.deepEqual(readdirSync(directory), [])
})

test('on a full disk nothing is changed, but everything is undone', async (t) => {
  const { directory, command, create, at } = makeSite(t)
  const full = { write: () => Promise.reject(new Error('ENOSPC')) }
  for (const name of ['first', 'second']) await create(at(name))
  const creation = creationOfSettings(new Map([[at('third'), '']]))
  await assert.rejects(command(full).changes.apply('settings', [creation]), /ENOSPC/)
  const { journal, undoAll } = command(full)
  await undoAll()
  assert.deepEqual([readdirSync(directory), journal.writeFailure], [['starling'], 'ENOSPC'])
})

test('a change that fails without a trace leaves no entry', async (t) => {
  const { directory, create, at } = makeSite(t)
  writeFileSync(at('theirs'), 'mine')
  await assert.rejects(create(at('theirs')), /EEXIST/)
  assert.deepEqual(readdirSync(directory), ['theirs'])
})

test('a damaged line is named and kept, and a line break never gets into the file', async (t) => {
  const { path, command, create, at } = makeSite(t)
  await assert.rejects(create(at('a\nb')), /without tabs and line breaks/)
  await create(at('ours'))
  writeFileSync(at('theirs'), 'ours')
  const edited = readFileSync(path, 'utf8').replace('/ours', '/theirs')
  writeFileSync(path, `# mine\n${edited}`, { flag: 'a' })
  const { journal, undoAll } = command()
  assert.match((await undoAll()).join('\n'), /^ignored a damaged line .*theirs.*\nremoved .*ours$/)
  assert.deepEqual([journal.hasDamage, existsSync(at('theirs'))], [true, true])
  assert.equal(readFileSync(path, 'utf8'), `# mine\n${edited}`)
})
