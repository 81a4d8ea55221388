/** Opens a journal that 0.5.0 has written. */

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { isFileAsWritten } from '../../src/adapters/host/own-files.ts'
import { keyOf } from '../../src/cli/changes/entry.ts'
import { journalFileAt } from '../../src/cli/changes/journal-file.ts'
import { projectRoot } from '../project-root.ts'

const files = {
  'starling/cluster.key': `${'ab'.repeat(32)}\n`,
  'starling/cluster.key.changes': 'a history\n',
  'starling/starling.yaml': '# Written by starling up. Change it with starling set.\nport: 7871\n',
}

/** Puts the files and their journal into a directory that stands for /etc. */
function makeSite(t: TestContext) {
  const etc = mkdtempSync(join(tmpdir(), 'starling-migration-'))
  t.after(() => rmSync(etc, { recursive: true }))
  const stored = readFileSync(
    join(projectRoot, 'test/released/0.5.0-e9f2e03/journal-with-firewalld'),
    'utf8',
  )
  const text = stored.replaceAll('/etc/', `${etc}/`)
  for (const [name, contents] of Object.entries({ ...files, 'starling/journal': text })) {
    mkdirSync(dirname(join(etc, name)), { recursive: true })
    writeFileSync(join(etc, name), contents)
  }
  const journal = journalFileAt(join(etc, 'starling/journal'), 83)
  const listOwnFiles = async () =>
    (await journal.read()).entries.flatMap((each) =>
      each.kind === 'file' && isFileAsWritten(each) ? each.path.slice(etc.length + 1) : [],
    )
  return { etc, text, journal, listOwnFiles }
}

const listed =
  'rich-rule=rule family=ipv4 source address=10.9.0.0/16 destination address=10.48.0.0/12 accept'
const inBothScopes = (rule: string) => [`firewalld permanent ${rule}`, `firewalld runtime ${rule}`]

test('every change becomes an entry, and the next write leaves no command', async (t) => {
  const { journal, listOwnFiles } = makeSite(t)
  const contents = await journal.read()
  assert.deepEqual(
    contents.entries.flatMap((each) =>
      each.kind === 'file' ? [] : keyOf(each).replaceAll('\t', ' '),
    ),
    [
      'network docker unix:///run/docker.sock starling starling',
      'directory /usr/local/libexec/netavark',
      ...['routes 4 83 254', 'routes 6 83 254'],
      ...['link starling0', 'link starling-w', 'link starling-x', 'rules 83'],
      ...[`policy starling-listed ${listed}`, 'policy starling-listed itself'].flatMap(
        inBothScopes,
      ),
      ...[
        'zone docker interface=starling0',
        'zone - port=4790/udp',
        'zone - port=7871/tcp',
      ].flatMap(inBothScopes),
      ...['ufw allow 7871/tcp', 'ufw route allow in on br-+ to fd00:10::/48'],
      ...inBothScopes('zone starling itself'),
    ],
  )
  assert.deepEqual([await listOwnFiles(), contents.otherLines], [Object.keys(files), []])
  await journal.write(contents)
  assert.doesNotMatch(readFileSync(journal.path, 'utf8'), /rm -rf|firewall-cmd/)
  assert.deepEqual(await journal.read(), { ...contents, isConverted: false })
})

test('a file that shows an edit is not taken over', async (t) => {
  const { etc, listOwnFiles } = makeSite(t)
  writeFileSync(join(etc, 'starling/starling.yaml'), 'port: 7871 # mine\n')
  const later = new Date(Date.now() + 60_000)
  utimesSync(join(etc, 'starling/cluster.key'), later, later)
  assert.deepEqual(await listOwnFiles(), ['starling/cluster.key.changes'])
})

test('a key that is younger than the journal and its own history is not taken over', async (t) => {
  const { etc, journal, listOwnFiles } = makeSite(t)
  const earlier = new Date(Date.now() - 60_000)
  for (const path of [journal.path, join(etc, 'starling/cluster.key.changes')])
    utimesSync(path, earlier, earlier)
  assert.deepEqual(await listOwnFiles(), ['starling/cluster.key.changes', 'starling/starling.yaml'])
})

test('cut at any byte, it gives no entry that the whole one lacks', async (t) => {
  const { text, journal } = makeSite(t)
  const whole = new Set((await journal.read()).entries.map(keyOf))
  for (const line of text.split('\n'))
    for (let length = 1; length < line.length; length += 1) {
      writeFileSync(journal.path, line.slice(0, length))
      for (const key of (await journal.read()).entries.map(keyOf)) assert.ok(whole.has(key), key)
    }
})
