/** Generates the completion script for fish. */

import {
  type CommandCompletionSpec,
  createCompletionFormatter,
  type FlagCompletionSpec,
  firstSentence,
  flattenCommands,
} from './grammar.ts'

export const fishScript = (program: CommandCompletionSpec): string => `# fish completion of starling
# Written by: starling completion fish

function __starling_words
    # The words of the line that are no options
    commandline -opc | string match --invert -- '-*'
end

function __starling_at
    # Whether the line has come to exactly this command
    set -l words (__starling_words)
    test "$words[2..]" = "$argv"
end

function __starling_in
    # Whether the line has come to this command, or behind it
    set -l words (__starling_words)
    string match --quiet -- "$argv *" "$words[2..] "
end

function __starling_ask
    starling complete $argv[1] -- (commandline -opc) 2>/dev/null
end

complete -c starling -f
${flattenCommands(program).flatMap(commandCompletionLines).join('\n')}
`

function commandCompletionLines({
  path,
  subcommands,
  flags,
  values,
}: CommandCompletionSpec): string[] {
  const at = `-n '__starling_at${path.map((word) => ` ${word}`).join('')}'`
  const within = path.length === 0 ? at : `-n '__starling_in ${path.join(' ')}'`
  return [
    ...subcommands.map(
      (command) =>
        `complete -c starling ${at} -f -a ${command.path.at(-1)} -d ${quoteForFish(firstSentence(command.description))}`,
    ),
    ...flags.map((flag) => `complete -c starling ${within} ${flagText(flag)}`),
    ...values
      .slice(0, 1)
      .map((value) => `complete -c starling ${within} ${formatArgumentCompletion(value)}`),
  ]
}

function flagText({ names, description, value }: FlagCompletionSpec): string {
  const spelt = names.map((name) =>
    name.startsWith('--') ? `-l ${name.slice(2)}` : `-s ${name.slice(1)}`,
  )
  const takes = value === undefined ? '' : ` -r ${formatArgumentCompletion(value)}`
  return `${spelt.join(' ')}${takes} -d ${quoteForFish(firstSentence(description))}`
}

const formatArgumentCompletion = createCompletionFormatter({
  anything: '-f',
  file: '-F',
  directory: `-f -a '(__fish_complete_directories)'`,
  oneOf: (words) => `-f -a ${quoteForFish(words)}`,
  fromAgent: (kind) => `-f -a '(__starling_ask ${kind})'`,
})

const quoteForFish = (text: string): string => `'${text.replace(/[\\']/g, '\\$&')}'`
