/** Tests the names and notes that a release derives from its repository and changelog. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { releaseNotes } from '../../packaging/release-notes.ts'
import { repositoryOf } from '../../packaging/repository.ts'

const env = { GITHUB_SERVER_URL: 'https://git.test', GITHUB_REPOSITORY: 'Team/Starling' }
const repository = repositoryOf(env) ?? assert.fail()
const changelog = `# Changelog

## 1.2.10 (unreleased)

- Later.

## 1.2.1 (2027-01-02)

- One [guide](docs/a.md#b),
  and [a site](https://other.test).

## 1.2.0

- Earlier.
`
const notesOf = (version: string, tag = `v${version}`) =>
  releaseNotes({ version, tag, changelog, repository })

test("the notes have one version's changes, with working links and the image", () => {
  const notes = notesOf('1.2.1')
  assert.equal(
    notes.split('\n')[0],
    '- One [guide](https://git.test/Team/Starling/blob/v1.2.1/docs/a.md#b), and [a site](https://other.test).',
  )
  assert.doesNotMatch(notes, /Later|Earlier/)
  assert.match(notes, /^ {4}docker run .* containers\.git\.test\/team\/starling:1\.2\.1 up$/m)
})

test('a wrong tag, a missing section and a missing date are refused', () => {
  assert.throws(() => notesOf('1.2.1', 'v1.2.2'), /tag v1\.2\.1$/)
  for (const version of ['1.2.10', '1.3.0'])
    assert.throws(() => notesOf(version), /no dated section/)
})

test('a release candidate is refused', () => {
  const version = '1.3.0-rc.1'
  const candidate = { version, tag: `v${version}`, changelog: `## ${version} (2027-01-03)` }
  assert.throws(() => releaseNotes({ ...candidate, repository }), /only final versions/)
})

test('outside a workflow, there is no repository', () => assert.equal(repositoryOf({}), undefined))
