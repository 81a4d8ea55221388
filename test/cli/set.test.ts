/** Tests what `starling set` writes and refuses. test/runtimes/set-and-key-rotation.test.ts runs it with systemd. */

import assert from 'node:assert/strict'
import { lstatSync, renameSync, statSync, symlinkSync } from 'node:fs'
import { test } from 'node:test'
import { messageCatalogue } from '../all-features.ts'
import { SettingsFixture } from './settings-directory.ts'

/** Returns the values that a start would take. */
async function effective(place: SettingsFixture, key: string): Promise<unknown> {
  const { settings } = JSON.parse((await place.run(['config', '--json'])).out)
  return settings.find((each: { key: string }) => each.key === key).value
}

test('only the values that would cut hosts off are staged, and only while they stay', async (t) => {
  const place = new SettingsFixture(t)
  await place.run(['set', 'encrypt=required', 'isolate=projects', 'port=7000'])
  assert.deepEqual(await effective(place, 'staged'), ['encrypt', 'isolate'])
  await place.run(['set', 'encrypt=on'])
  assert.deepEqual(await effective(place, 'staged'), ['isolate'])
  await place.run(['set', '--unset', 'isolate'])
  assert.doesNotMatch(place.text, /staged|isolate/)
})

test('a value that has its full effect in the file is not weakened by staging', async (t) => {
  const place = new SettingsFixture(t, 'encrypt: required\n')
  const before = place.text
  assert.match((await place.run(['set', 'encrypt=required'])).out, /already has encrypt=required/)
  assert.equal(place.text, before)
})

test('a dry run and a wrong value change nothing', async (t) => {
  const place = new SettingsFixture(t)
  const before = place.text
  assert.match((await place.run(['set', 'port=7000', '--dry-run'])).out, /would write port=7000/)
  for (const [words, message] of [
    [['dns=true', 'port=many'], /port/],
    [['encrpyt=on'], /"encrpyt" is not a setting: .*encrypt/],
    [['encrypt'], /write encrypt=VALUE/],
    [['--unset', 'prot'], /"prot" is not a setting/],
    [['port=1', '--unset', 'port'], /given twice/],
    [[], /name a setting/],
  ] as const) {
    const { code, err } = await place.run(['set', ...words])
    assert.equal(code, 2, err)
    assert.match(err, message)
  }
  assert.equal(place.text, before)
})

test('the advice about a full pool keeps the pool of the other family', async (t) => {
  const place = new SettingsFixture(t, 'pool: [10.48.0.0/12, fd00:5::/48]\n')
  const { fix } = messageCatalogue.describe({
    code: 'pool-full',
    pool: 'fd00:5::/48 divided into /64',
    wider: 'fd00:4::/31',
    prefixLength: 64,
    other: { pool: '10.48.0.0/12', prefixLength: 22 },
  })
  const [, command = ''] = /run starling (.*) on each host/.exec(fix) ?? []
  assert.equal((await place.run(command.split(' '))).code, 0)
  assert.deepEqual(await effective(place, 'pool'), ['fd00:4::/31', '10.48.0.0/12'])
})

test('the file keeps its mode, and a symbolic link stays one', async (t) => {
  const place = new SettingsFixture(t)
  const { mode } = statSync(place.file)
  renameSync(place.file, `${place.file}.real`)
  symlinkSync(`${place.file}.real`, place.file)
  await place.run(['set', 'port=7000'])
  assert.match(place.text, /^port: 7000$/m)
  assert.ok(lstatSync(place.file).isSymbolicLink())
  assert.equal(statSync(place.file).mode, mode)
})

test('a mistyped setting, with which no agent starts, can be removed', async (t) => {
  const place = new SettingsFixture(t, 'prot: 7000\n')
  assert.equal((await place.run(['set', '--unset', 'prot', 'port=7000'])).code, 0)
  assert.deepEqual(await effective(place, 'port'), 7000)
})

for (const [setting, advice] of [
  [{ key: 'encrypt', from: 'flag', where: '--encrypt' }, /change --encrypt where the agent is/],
  [{ key: 'encrypt', from: 'environment', where: 'STARLING_ENCRYPT' }, /change STARLING_ENCRYPT/],
  [
    { key: 'kubernetes', from: 'flag', where: '--kubernetes' },
    /STARLING_ENCRYPT for the DaemonSet/,
  ],
] as const) {
  test(`with ${setting.where}, it changes nothing and says where the setting belongs`, async (t) => {
    const place = new SettingsFixture(t)
    const before = place.text
    await place.startAgent([{ ...setting, values: [setting.key === 'encrypt' ? 'on' : 'true'] }])
    const { code, err } = await place.run(['set', 'encrypt=required'])
    assert.equal(code, 1)
    assert.match(err, advice)
    assert.equal(place.text, before)
  })
}
