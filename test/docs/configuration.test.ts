/** Checks that docs/reference/configuration.md describes every setting as the table of settings does. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { defaultValuesOf } from '../../src/config/field.ts'
import { environmentVariableOf, flagNameOf } from '../../src/config/names.ts'
import { settingsSchema } from '../all-features.ts'
import { assertGeneratedSectionIsCurrent } from './generated.ts'

const path = new URL('../../docs/reference/configuration.md', import.meta.url)

test('docs/reference/configuration.md equals what the table of settings generates', () => {
  assertGeneratedSectionIsCurrent(path, `\n${reference()}\n`)
})

test('docs/reference/configuration.md names every setting in its three spellings', () => {
  const text = readFileSync(path, 'utf8')
  for (const key of settingsSchema.keys) {
    for (const name of [key, flagNameOf(key), environmentVariableOf(key)]) {
      assert.ok(text.includes(`\`${name}\``), `${name} is missing`)
    }
  }
})

function reference(): string {
  const lines: string[] = []
  let group = ''
  for (const key of settingsSchema.keys) {
    if (settingsSchema.fieldOf(key).group !== group) {
      group = settingsSchema.fieldOf(key).group
      lines.push(`### ${group}`, '')
    }
    lines.push(...entry(key))
  }
  return lines.join('\n')
}

function entry(key: string): string[] {
  const {
    about,
    tradeOffs = '',
    bounds,
    unit = '',
    list,
    defaultText,
  } = settingsSchema.fieldOf(key)
  const written = defaultValuesOf(settingsSchema.fieldOf(key), { hostname: '' }).join(', ')
  const usual = defaultText || (written === '' ? '' : `\`${written}\``)
  // The page describes these once for all.
  const isOnOff = bounds === 'true or false'
  const lines = [
    ...(usual === '' || isOnOff ? [] : [`- Default: ${usual}${unit === '' ? '' : ` (${unit})`}`]),
    ...(isOnOff ? [] : [`- ${list ? 'A list' : 'Bounds'}: ${bounds}`]),
  ]
  return [
    `#### \`${key}\``,
    '',
    `\`${flagNameOf(key)}\`, \`${environmentVariableOf(key)}\``,
    '',
    `${about}${tradeOffs === '' ? '' : ` ${tradeOffs}`}`,
    '',
    ...lines,
    ...(lines.length === 0 ? [] : ['']),
  ]
}
