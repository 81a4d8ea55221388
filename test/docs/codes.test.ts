/** Checks that docs/reference/codes.md lists every code as its declaration explains it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LogEventDefinition, ProblemDefinition } from '../../src/core/codes/code.ts'
import {
  fieldNamesOfLogEvent,
  isProblemDefinition,
  logLevelsOf,
} from '../../src/messages/catalogue.ts'
import { failures, topics } from '../all-features.ts'
import { assertGeneratedSectionIsCurrent } from './generated.ts'

test('docs/reference/codes.md equals what the messages generate', () => {
  assertGeneratedSectionIsCurrent(
    new URL('../../docs/reference/codes.md', import.meta.url),
    `\n${reference()}\n`,
  )
})

const reference = (): string =>
  [
    ...[...topics].flatMap(([title, messages]) => problemSection(title, [...messages])),
    eventTable(),
    failureTable(),
  ].join('\n\n')

function problemSection(
  title: string,
  messages: readonly (readonly [string, LogEventDefinition])[],
): string[] {
  const problems = messages.flatMap(([code, definition]) =>
    isProblemDefinition(definition) ? [problem(code, definition)] : [],
  )
  return problems.length > 0 ? [`## ${title}`, ...problems] : []
}

function eventTable(): string {
  const rows = [...topics]
    .flatMap(([, messages]) => [...messages])
    .filter(([, definition]) => !isProblemDefinition(definition))
    .map(([code, definition]) => [
      `\`${code}\``,
      logLevelsOf(definition).join(', '),
      definition.meaning,
      factsIn(definition),
    ])
  return `## Other events\n\n${table(['event', 'level', 'meaning', 'facts'], rows)}`
}

const problem = (code: string, definition: ProblemDefinition): string =>
  [
    `### \`${code}\``,
    definition.meaning,
    [
      // Only errors are marked, because most are warnings.
      ...(logLevelsOf(definition).includes('error') ? ['- Level: error'] : []),
      `- Check: ${definition.check}`,
      `- Fix: ${definition.fix ?? fixOf(definition)}`,
      ...(fieldNamesOfLogEvent(definition).length > 0 ? [`- Facts: ${factsIn(definition)}`] : []),
    ].join('\n'),
  ].join('\n\n')

/** Returns the message's own advice, as a sentence about any node. */
function fixOf(definition: ProblemDefinition): string {
  const fixes = new Set(definition.examples.map((note) => definition.describe(note).fix))
  const [fix = ''] = fixes
  assert.equal(fixes.size, 1, `${fix}: one of several, so the problem needs a fix of its own`)
  const text = fix.replace(/\b12D3KooW\w+/g, 'NODE-ID')
  const isCommand = /^(starling|ip) /.test(text)
  return `${isCommand ? text : text.charAt(0).toUpperCase() + text.slice(1)}.`
}

const factsIn = (definition: LogEventDefinition): string =>
  fieldNamesOfLogEvent(definition)
    .map((fact) => `\`${fact}\``)
    .join(', ')

/** Failures with the same fix share a row. */
function failureTable(): string {
  const byFix = Map.groupBy(failures, ([, { fix }]) => fix)
  return [
    '## Failures',
    'A command that fails says why in one line, and with `--json` adds the code (`error.code`). API calls have it in the trailer `starling-code`, and an agent that cannot start logs it.',
    table(
      ['failure', 'fix'],
      [...byFix].map(([fix, those]) => [
        those.map(([code, { meaning }]) => `\`${code}\`: ${meaning}`).join('<br>'),
        fix,
      ]),
    ),
  ].join('\n\n')
}

const table = (head: readonly string[], rows: readonly (readonly string[])[]): string =>
  [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n')
