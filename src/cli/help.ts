/** Implements `starling help`, which explains a command or a code. */

import type { Command } from 'commander'
import { nearest } from '../config/names.ts'
import type { Level, Message } from '../core/codes/code.ts'
import { printable } from '../core/text/printable.ts'
import { type Catalogue, catalogueOf, factsOf, isProblem, levelsOf } from '../messages/catalogue.ts'
import type { CommandRunner } from './command-runner.ts'
import { isShown } from './completion/grammar.ts'
import { paint, wrap } from './layout.ts'
import { exitCode } from './session.ts'

export const codeNames = ({ messages, failures }: Catalogue): string[] =>
  [...new Set([...messages.keys(), ...failures.keys()])].sort()

export function help(
  { program, features }: Pick<CommandRunner, 'program' | 'features'>,
  topic: readonly string[],
): number {
  const catalogue = catalogueOf(features)
  const command = commandNamed(program, topic)
  if (command) {
    command.outputHelp()
    return exitCode.fine
  }
  const [name = ''] = topic
  const message = catalogue.messages.get(name)
  const failure = catalogue.failures.get(name)
  if (topic.length !== 1 || !(message || failure)) return unknown(program, topic, catalogue)
  const parts = [
    ...(message ? [eventText(name, message)] : []),
    ...(failure
      ? [
          [
            `${paint('bold', name)}: the reason why a command, an API call or a start of the agent failed`,
            '',
            ...wrap('', failure.meaning),
            ...wrap('-> ', failure.fix),
          ],
        ]
      : []),
  ]
  console.log(parts.map((lines) => lines.join('\n')).join('\n\n'))
  return exitCode.fine
}

function commandNamed(program: Command, topic: readonly string[]): Command | undefined {
  let found: Command | undefined = program
  for (const word of topic) found = found?.commands.find((each) => each.name() === word)
  return found
}

function unknown(program: Command, topic: readonly string[], catalogue: Catalogue): number {
  const asked = topic.join(' ')
  console.error(`starling: there is no command and no code ${printable(asked)}`)
  const commands = program.commands.filter(isShown).map((each) => each.name())
  const near = nearest(asked, [...commands, ...codeNames(catalogue)])
  if (near !== undefined) console.error(`(Did you mean ${near}?)`)
  return exitCode.usage
}

function eventText(name: string, message: Message): string[] {
  const levels = levelsOf(message).map((level) => words[level])
  const standing = isProblem(message) ? '; stays in starling status until it ends' : ''
  const facts = factsOf(message)
  return [
    `${paint('bold', name)}: ${levels.join(' or ')}${standing}`,
    '',
    ...wrap('', plain(message.meaning)),
    '',
    ...message.examples.flatMap((note) => {
      const { level, message: text, fix } = message.describe(note)
      const mark = level.padEnd(6)
      return [
        ...wrap(`  ${mark}`, text),
        ...(fix === '' ? [] : wrap(`  ${' '.repeat(mark.length)}-> `, fix)),
      ]
    }),
    '',
    ...(isProblem(message)
      ? [
          ...wrap('Check: ', plain(message.check)),
          ...(message.fix === undefined ? [] : wrap('Fix:   ', plain(message.fix))),
          '',
        ]
      : []),
    ...(facts.length > 0 ? wrap('Facts in JSON: ', facts.join(', ')) : []),
    // Only problem codes have an anchor in codes.md.
    ...(isProblem(message) ? [`Documentation: docs/reference/codes.md#${name}`] : []),
  ]
}

const words: Readonly<Record<Level, string>> = {
  debug: 'a detail',
  info: 'news',
  warn: 'a warning',
  error: 'an error',
}

/** Replaces Markdown links with their text. */
const plain = (text: string): string => text.replace(/\[([^\]]+)\]\([^)]+\)/g, '$1')
