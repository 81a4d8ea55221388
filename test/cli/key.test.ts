/** Tests which lines `starling key` takes, and what it writes. test/runtimes/set-and-key-rotation.test.ts runs it on real hosts. */

import assert from 'node:assert/strict'
import { existsSync, mkdirSync, renameSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { clusterKeyFromHex, encodeKeyChange } from '../../src/wire/cluster-key.ts'
import { initialClusterKey, SettingsFixture } from './settings-directory.ts'

const keyOf = (serial: number): string => `${serial}`.padStart(64, 'a')

const wordOf = (serial: number, former = initialClusterKey): string =>
  encodeKeyChange({
    key: keyOf(serial),
    serial,
    replaces: [clusterKeyFromHex(former).id],
    roster: [],
    lockedOut: [],
  })

const switchTo = (place: SettingsFixture, word: string) => place.run(['key', 'switch', word])

test('a line works without an agent, also twice and broken by a mail', async (t) => {
  const place = new SettingsFixture(t)
  const word = wordOf(1)
  await place.run(['key', 'switch', word, '--dry-run'])
  assert.equal(place.key, initialClusterKey)
  await switchTo(place, `starling key switch ${word.slice(0, 50)}\r\n ${word.slice(50)}`)
  assert.equal(place.key, keyOf(1))
  for (const file of [place.keyFile, `${place.keyFile}.changes`])
    assert.equal(statSync(file).mode & 0o777, 0o600)
  assert.match((await switchTo(place, word)).out, /has the new key already/)
  assert.equal((await place.run(['key', 'show'])).out, `starling key switch ${word}\n`)
})

test('a line that would split the cluster is refused with the cause', async (t) => {
  const place = new SettingsFixture(t)
  await switchTo(place, wordOf(5))
  await switchTo(place, wordOf(7, keyOf(5)))
  for (const [word, code, cause] of [
    [wordOf(5), 1, /from an earlier rotation/],
    [wordOf(6, keyOf(5)), 1, /two rotations began at once/],
    [wordOf(9, keyOf(8)), 1, /does not replace this host's key/],
    [wordOf(9, keyOf(7)).slice(0, -1), 2, /damaged or cut off/],
    [initialClusterKey, 2, /does not start with "starling-key:"/],
  ] as const) {
    const outcome = await switchTo(place, word)
    assert.match(outcome.err, cause)
    assert.deepEqual([outcome.code, place.key], [code, keyOf(7)])
  }
  await switchTo(place, wordOf(8, keyOf(5)))
  assert.equal(place.key, keyOf(8), 'of two routine rotations, the higher serial wins')
})

test('after a crash between its two writes, a host has the old key and takes the line again', async (t) => {
  const place = new SettingsFixture(t)
  await switchTo(place, wordOf(1))
  writeFileSync(place.keyFile, initialClusterKey)
  assert.match((await place.run(['key', 'show'])).err, /does not come from a rotation/)
  assert.match((await switchTo(place, wordOf(1))).out, /wrote a new key/)
  assert.equal(place.key, keyOf(1))
})

test('rotate needs an agent, and names only other nodes that exist', async (t) => {
  const place = new SettingsFixture(t)
  assert.match((await place.run(['key', 'rotate'])).err, /only a running agent/)
  await place.startAgent()
  const without = (node: string) => place.run(['key', 'rotate', '--dry-run', '--without', node])
  assert.match((await without('a')).err, /a is this host/)
  assert.match((await without('nobody')).err, /no node nobody/)
  assert.match((await without('b')).out, /would lock out b \(12D3KooWB/)
  assert.equal(place.key, initialClusterKey)
})

test('rotate changes nothing if a variable gives the agent its key', async (t) => {
  const place = new SettingsFixture(t)
  const where = 'STARLING_CLUSTER_KEY'
  await place.startAgent([{ key: 'clusterKey', values: ['********'], from: 'environment', where }])
  const { code, err } = await place.run(['key', 'rotate'])
  assert.match(err, /change STARLING_CLUSTER_KEY where the agent is started.*"Change the key"/)
  assert.deepEqual([code, place.key], [1, initialClusterKey])
})

test('rotate refuses while the key file does not have the key of the agent', async (t) => {
  const place = new SettingsFixture(t)
  await place.startAgent()
  writeFileSync(place.keyFile, keyOf(3))
  const { code, err } = await place.run(['key', 'rotate'])
  assert.match(err, /the agent does not use the key in .*cluster\.key/)
  assert.deepEqual([code, place.key], [1, keyOf(3)])
})

test('the history of a linked key file lies beside its target, and moves there from the link', async (t) => {
  const place = new SettingsFixture(t)
  const target = join(place.directory, 'secrets/starling.key')
  await switchTo(place, wordOf(1))
  mkdirSync(join(place.directory, 'secrets'))
  renameSync(place.keyFile, target)
  symlinkSync(target, place.keyFile)
  assert.equal((await place.run(['key', 'show'])).out, `starling key switch ${wordOf(1)}\n`)
  await switchTo(place, wordOf(2, keyOf(1)))
  assert.deepEqual([`${target}.changes`, `${place.keyFile}.changes`].map(existsSync), [true, false])
  assert.match((await switchTo(place, wordOf(1))).err, /the line is from an earlier rotation/)
})
