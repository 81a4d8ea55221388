/** Implements `starling help`, which explains a command, or a message code such as `route-alien`. */

import type { Command } from 'commander'
import { findMostSimilarName } from '../config/names.ts'
import type { LogEventDefinition, SeverityLevel } from '../core/codes/code.ts'
import { toPrintable } from '../core/text/printable.ts'
import {
  buildMessageCatalogue,
  fieldNamesOfLogEvent,
  isProblemDefinition,
  logLevelsOf,
  type MessageCatalogue,
} from '../messages/catalogue.ts'
import type { CommandRegistrationContext } from './command-runner.ts'
import { isVisibleCommand } from './completion/grammar.ts'
import { colourize, wrapText } from './layout.ts'
import { exitCode } from './session.ts'

export const allMessageCodes = ({ messages, failures }: MessageCatalogue): string[] =>
  [...new Set([...messages.keys(), ...failures.keys()])].sort()

export function helpCommand(
  { program, features }: Pick<CommandRegistrationContext, 'program' | 'features'>,
  topic: readonly string[],
): number {
  const catalogue = buildMessageCatalogue(features)
  const command = findCommand(program, topic)
  if (command) {
    command.outputHelp()
    return exitCode.success
  }
  const [name = ''] = topic
  const definition = catalogue.messages.get(name)
  const failure = catalogue.failures.get(name)
  if (topic.length !== 1 || !(definition || failure))
    return reportUnknownTopic(program, topic, catalogue)
  const parts = [
    ...(definition ? [formatEventHelp(name, definition)] : []),
    ...(failure
      ? [
          [
            `${colourize('bold', name)}: the reason why a command, an API call or a start of the agent failed`,
            '',
            ...wrapText('', failure.meaning),
            ...wrapText('-> ', failure.fix),
          ],
        ]
      : []),
  ]
  console.log(parts.map((lines) => lines.join('\n')).join('\n\n'))
  return exitCode.success
}

function findCommand(program: Command, topic: readonly string[]): Command | undefined {
  let found: Command | undefined = program
  for (const word of topic) found = found?.commands.find((each) => each.name() === word)
  return found
}

function reportUnknownTopic(
  program: Command,
  topic: readonly string[],
  catalogue: MessageCatalogue,
): number {
  const requested = topic.join(' ')
  console.error(`starling: there is no command and no code ${toPrintable(requested)}`)
  const commands = program.commands.filter(isVisibleCommand).map((each) => each.name())
  const near = findMostSimilarName(requested, [...commands, ...allMessageCodes(catalogue)])
  if (near !== undefined) console.error(`(Did you mean ${near}?)`)
  return exitCode.usage
}

function formatEventHelp(name: string, definition: LogEventDefinition): string[] {
  const levels = logLevelsOf(definition).map((level) => severityDescriptions[level])
  const standing = isProblemDefinition(definition) ? '; stays in starling status until it ends' : ''
  const facts = fieldNamesOfLogEvent(definition)
  return [
    `${colourize('bold', name)}: ${levels.join(' or ')}${standing}`,
    '',
    ...wrapText('', stripMarkdownLinks(definition.meaning)),
    '',
    ...definition.examples.flatMap((note) => {
      const { level, message: text, fix } = definition.describe(note)
      const mark = level.padEnd(6)
      return [
        ...wrapText(`  ${mark}`, text),
        ...(fix === '' ? [] : wrapText(`  ${' '.repeat(mark.length)}-> `, fix)),
      ]
    }),
    '',
    ...(isProblemDefinition(definition)
      ? [
          ...wrapText('Check: ', stripMarkdownLinks(definition.check)),
          ...(definition.fix === undefined
            ? []
            : wrapText('Fix:   ', stripMarkdownLinks(definition.fix))),
          '',
        ]
      : []),
    ...(facts.length > 0 ? wrapText('Facts in JSON: ', facts.join(', ')) : []),
    // Link to codes.md only if the code denotes a problem. Other codes have no anchor on that page.
    ...(isProblemDefinition(definition) ? [`Documentation: docs/reference/codes.md#${name}`] : []),
  ]
}

const severityDescriptions: Readonly<Record<SeverityLevel, string>> = {
  debug: 'a detail',
  info: 'news',
  warn: 'a warning',
  error: 'an error',
}

/** Replaces Markdown links with their text. */
const stripMarkdownLinks = (text: string): string => text.replace(/\[([^\]]+)\]\([^)]+\)/g, '$1')
