/** Tests that an edit of a settings file changes only what it must. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { editSettings } from '../../src/config/edit.ts'
import { parseSettingsFromYaml } from '../../src/config/file.ts'
import { settingsSchema } from '../all-features.ts'

const edited = (text: string, edits: Record<string, readonly string[] | undefined>): string =>
  editSettings(settingsSchema, text, new Map(Object.entries(edits)))

const commented = `# Our hosts.

# Ask Kim before you change it.
pool:
  - 10.48.0.0/12 # containers
  # Unused so far.
  - fd00:5::/48
encrypt: off # until the port is open
seed: [10.0.1.71, 10.0.1.72]

# dns: true
`

test('a changed value keeps all comments, and the order and style of the file', () => {
  assert.equal(
    edited(commented, { encrypt: ['on'], pool: ['10.32.0.0/11', 'fd00:5::/48'] }),
    commented.replace('off', 'on').replace('10.48.0.0/12', '10.32.0.0/11'),
  )
})

test('a new setting comes after the others', () => {
  assert.equal(
    edited(commented, { port: ['7000'] }),
    commented.replace('10.0.1.72]\n', '10.0.1.72]\nport: 7000\n'),
  )
})

test('a removed setting leaves the comment above it, which may be a heading', () => {
  const text = '# Written by hand.\nport: 7000\n# Why not.\ndns: true\n'
  assert.equal(edited(text, { port: undefined }), '# Written by hand.\n# Why not.\ndns: true\n')
  assert.match(edited(text, { port: undefined, dns: undefined }), /# Written by hand.\n# Why not./)
})

test('any value reads back as it was given, whatever the file held', () => {
  for (const text of ['', '# Nothing yet.\n', '{}\n', 'name: a\r\nseed: b # one\r\n', commented])
    for (const value of ['no', '007', 'a: b', '#1', '*', '[::1]:7871', "it's", '~', 'null']) {
      const after = edited(text, { name: [value], seed: [value, 'h2'] })
      const { rawSettings, problems } = parseSettingsFromYaml(settingsSchema, after, 'file')
      const read = (key: string) => rawSettings.get(key)?.values.map((each) => each.text)
      assert.deepEqual([problems, read('name'), read('seed')], [[], [value], [value, 'h2']], after)
    }
})

test('a file that is not a map of settings stays as it is', () => {
  for (const text of ['- a\n', 'pool: [\n']) assert.equal(edited(text, { port: ['1'] }), text)
})
