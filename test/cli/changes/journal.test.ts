/** Tests the journal with a real file and a real shell. */

import assert from 'node:assert/strict'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { removalOfFiles, removalOfNewDirectories } from '../../../src/cli/changes/change.ts'
import { Journal } from '../../../src/cli/changes/journal.ts'
import { journalFileAt } from '../../../src/cli/changes/journal-file.ts'
import { StepReporter } from '../../../src/cli/step-reporter.ts'

function openJournal(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'starling-journal-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'starling/journal')
  const steps = new StepReporter(['--json'])
  const journal = new Journal(journalFileAt(path), steps)
  const undoAll = async () => journal.undo('plugins', await journal.list('plugins'))
  return { directory, path, steps, journal, undoAll }
}

test('files with odd names go, then their new directories, and then the journal', async (t) => {
  const { directory, path, journal, undoAll } = openJournal(t)
  const folder = join(directory, "it's/$(new) *")
  const file = join(folder, '-a b')
  await journal.record('plugins', removalOfNewDirectories('CNI', folder))
  await journal.record('plugins', [removalOfFiles('CNI', [file])])
  assert.equal(statSync(path).mode & 0o777, 0o600)
  mkdirSync(folder, { recursive: true })
  writeFileSync(file, '')
  assert.ok(await undoAll())
  assert.deepEqual(readdirSync(directory), [])
})

test('a new directory stays if somebody else uses it', async (t) => {
  const { directory, path, steps, journal, undoAll } = openJournal(t)
  await journal.record('plugins', removalOfNewDirectories('CNI', join(directory, 'cni')))
  mkdirSync(join(directory, 'cni/theirs'), { recursive: true })
  assert.ok(await undoAll())
  assert.deepEqual([readdirSync(directory), steps.reported, existsSync(path)], [['cni'], [], false])
})

test('an entry whose command fails stays for the next attempt, and does not stop the others', async (t) => {
  const { directory, steps, journal, undoAll } = openJournal(t)
  const obstacle = join(directory, 'obstacle')
  writeFileSync(obstacle, '')
  const command = `! test -e ${obstacle} || { echo in use >&2; false; }`
  await journal.record('plugins', [
    { id: 'network', subject: 'CNI', action: ['remove', 'the network'], command },
    removalOfFiles('CNI', [obstacle]),
  ])
  assert.equal(await undoAll(), false)
  assert.ok(await undoAll())
  assert.deepEqual(
    steps.reported.map(({ text }) => text),
    ['cannot remove the network (in use)', `removed ${obstacle}`, 'removed the network'],
  )
})

test('a change that fails without a trace leaves no entry', async (t) => {
  const { directory, journal } = openJournal(t)
  const undo = [removalOfFiles('CNI', [join(directory, 'plugin')])]
  const run = () => Promise.reject(new Error('refused'))
  const change = { subject: 'CNI', action: ['write', 'the plugin'], undo, run } as const
  await assert.rejects(journal.apply('plugins', [change]), /refused/)
  assert.deepEqual(readdirSync(directory), [])
})

test('a damaged line is named, and a line break never gets into the file', async (t) => {
  const { path, journal } = openJournal(t)
  const withBreak = [removalOfFiles('CNI', ['/a\nb'])]
  await assert.rejects(journal.record('plugins', withBreak), /without tabs and line breaks/)
  await journal.record('plugins', [removalOfFiles('CNI', ['/no/such/file'])])
  writeFileSync(path, 'plugins\thalf a line', { flag: 'a' })
  await assert.rejects(journal.list('plugins'), /line 2 of .* is damaged/)
})
