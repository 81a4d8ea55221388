/** Checks that docs/reference/api.md describes the JSON of every command as starling.proto and the code's types do. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createProgram } from '../../src/cli/cli.ts'
import { features } from '../../src/features/features.ts'
import { leafCommands } from '../cli/command-line.ts'
import { assertGeneratedSectionIsCurrent } from './generated.ts'
import {
  jsonOutputShapes,
  jsonShapeOfConfigErrors,
  jsonShapeOfFailure,
} from './json-output-shapes.ts'
import { fieldsIn, type JsonField, type JsonShape } from './shape.ts'

const all: readonly JsonShape[] = [
  ...Object.values(jsonOutputShapes),
  jsonShapeOfFailure,
  jsonShapeOfConfigErrors,
]

test('docs/reference/api.md equals what starling.proto and the types generate', () => {
  assertGeneratedSectionIsCurrent(
    new URL('../../docs/reference/api.md', import.meta.url),
    `\n${reference()}\n`,
  )
})

test('every command with --json has a table, and no other', async () => {
  const withJson = [...leafCommands(await createProgram(features))]
    .filter(([, command]) => command.options.some(({ long }) => long === '--json'))
    .map(([name]) => name)
  const documented = Object.keys(jsonOutputShapes).map((name) => name.replace(/ (--|[A-Z]).*/, ''))
  assert.deepEqual([...new Set(documented)].sort(), withJson.sort())
})

test('every field has a meaning, except for objects that their own fields explain', () => {
  const silent = all.flatMap((shape) =>
    [...fieldsIn(shape)]
      .filter(
        ({ description, shape }) => !description.endsWith('.') && !(shape && description === ''),
      )
      .map(({ name }) => `${shape.name}: ${name}`),
  )
  assert.deepEqual(silent, [])
})

function reference(): string {
  const names = Map.groupBy(
    Object.entries(jsonOutputShapes),
    ([, shape]: [string, JsonShape]) => shape,
  )
  const shared = sharedShapes()
  return [
    '## Commands',
    `A field without a type is a string. Fields without a meaning are the same everywhere: ${usualText}.`,
    ...[...names].map(([shape, entries]) => {
      const title = entries.map(([name]) => `\`${name}\``).join(', ')
      return `### ${title}\n\n${table(shape, shared)}`
    }),
    '## Failures',
    'A command that fails prints this. [codes.md](codes.md#failures) lists the codes. There is no JSON if the options or arguments are wrong.',
    table(jsonShapeOfFailure, shared),
    'If the configuration is wrong, `agent --dry-run`, `config` and `doctor` print this:',
    table(jsonShapeOfConfigErrors, shared),
    '## Objects',
    'Objects that occur in several answers:',
    ...[...shared].map((shape) => `### ${shape.name}\n\n${table(shape, shared)}`),
  ].join('\n\n')
}

/** Objects that several fields share. */
function sharedShapes(): ReadonlySet<JsonShape> {
  const fields = new Set(all.flatMap((shape) => [...fieldsIn(shape)]))
  const uses = Map.groupBy(fields, ({ shape }) => shape)
  const shared = [...uses].flatMap(([shape, users]) => (shape && users.length > 1 ? [shape] : []))
  return new Set(shared.sort((a, b) => (a.name < b.name ? -1 : 1)))
}

function table(shape: JsonShape, shared: ReadonlySet<JsonShape>): string {
  const fields = rows(shape, shared, '')
  const [only] = fields
  if (only && fields.length === 1)
    return `\`${only.path}\`: ${only.type || 'string'}. ${only.meaning}`.trim()
  const lines: string[] = []
  let silent: string[] = []
  for (const { path, type, meaning } of fields) {
    // Neighbouring fields that need neither type nor meaning share a row.
    silent.push(`\`${path}\``)
    if (type === '' && meaning === '') continue
    const own = silent.pop()
    if (silent.length > 0) lines.push(`| ${silent.join(', ')} |  |  |`)
    silent = []
    lines.push(`| ${own} | ${type} | ${meaning} |`)
  }
  if (silent.length > 0) lines.push(`| ${silent.join(', ')} |  |  |`)
  return ['| field | type | meaning |', '| --- | --- | --- |', ...lines].join('\n')
}

interface Row {
  readonly path: string
  readonly type: string
  readonly meaning: string
}

/** Fields with these names have this meaning if their comment begins like this. */
const usual = {
  code: [/^Stable name of /, 'a stable name'],
  message: [
    /^What (is wrong|was found|was done|happened|the agent cannot do)\b/,
    'a sentence for people',
  ],
  mend: [/^How to fix it\b/, 'how to fix it, or empty'],
  name: [/^Name of the node\.$/, 'the name of a node'],
  node: [/^Its peer id\.$/, 'its peer id'],
  serial: [/^Serial number, /, 'a number that rises with everything that the operator signs'],
} as const satisfies Readonly<Record<string, readonly [RegExp, string]>>

const usualText = Object.entries(usual)
  .map(([name, [, meaning]]) => `\`${name}\` is ${meaning}`)
  .join('; ')

const isUsual = ({ name, description }: JsonField): boolean =>
  Object.entries(usual).some(([each, [start]]) => each === name && start.test(description))

const rows = (shape: JsonShape, shared: ReadonlySet<JsonShape>, above: string): readonly Row[] =>
  shape.fields.flatMap((field) => {
    const path = `${above}${field.name}${field.isList ? '[]' : ''}`
    const inner = field.shape && !shared.has(field.shape) ? field.shape : undefined
    const type = typeText(field, inner === undefined)
    const meaning = isUsual(field) ? '' : field.description
    return [
      ...(inner && meaning === '' ? [] : [{ path, type: type === 'string' ? '' : type, meaning }]),
      ...(inner ? rows(inner, shared, `${path}.`) : []),
    ]
  })

function typeText(
  { type, shape, isNullable, isOptional }: JsonField,
  isExplainedElsewhere: boolean,
): string {
  const isLinked = shape !== undefined && isExplainedElsewhere
  const text = isLinked ? `[${shape.name}](#${shape.name.toLowerCase()})` : type
  const whole = isNullable ? `${text.replace(' or ', ', ')} or null` : text
  return isOptional ? `${whole}, may be missing` : whole
}
