/** Describes the command line for completion scripts: which words can follow which. */

import type { Argument, Command, Option } from 'commander'

export type ArgumentCompletion =
  | { readonly type: 'anything' | 'file' | 'directory' }
  | { readonly type: 'one-of'; readonly words: readonly string[] }
  /** Values that `starling complete` fetches from the running agent. */
  | { readonly type: 'from-agent'; readonly kind: DynamicCompletionKind }

export type DynamicCompletionKind = 'nodes' | 'announced' | 'places'

export interface FlagCompletionSpec {
  /** All spellings, such as `-V` and `--version`. */
  readonly names: readonly string[]
  readonly description: string
  /** Undefined if the flag takes no value. */
  readonly value: ArgumentCompletion | undefined
  readonly isRepeatable: boolean
}

export interface CommandCompletionSpec {
  /** The words that select the command, such as `['ip', 'list']`. */
  readonly path: readonly string[]
  readonly description: string
  readonly subcommands: readonly CommandCompletionSpec[]
  readonly flags: readonly FlagCompletionSpec[]
  readonly values: readonly ArgumentCompletion[]
  /** True if the last positional argument may be repeated. */
  readonly isVariadic: boolean
}

/**
 * Derives the completion grammar from the command tree. `topics` lists the arguments of `starling help` other than
 * command names.
 */
export function buildCompletionGrammar(
  program: Command,
  topics: readonly string[],
): CommandCompletionSpec {
  const commands = program.commands.filter(isVisibleCommand).map((each) => each.name())
  return buildCommandSpec(program, [], new Map([['help', oneOf([...commands, ...topics])]]))
}

/** A shell's syntax for completing each type of value. */
interface ShellCompletionSyntax
  extends Readonly<Record<'anything' | 'file' | 'directory', string>> {
  /** `words` is a space-separated list. */
  oneOf(words: string): string
  fromAgent(kind: DynamicCompletionKind): string
}

export const createCompletionFormatter =
  (syntax: ShellCompletionSyntax) =>
  (word: ArgumentCompletion): string => {
    if (word.type === 'one-of') return syntax.oneOf(word.words.join(' '))
    return word.type === 'from-agent' ? syntax.fromAgent(word.kind) : syntax[word.type]
  }

/** Returns the first sentence of a description, so that it fits in a shell's completion menu. */
export const firstSentence = (description: string): string =>
  description.replace(/([a-z)])[.:;] .*$/s, '$1').replace(/\.$/, '')

export const flattenCommands = (command: CommandCompletionSpec): CommandCompletionSpec[] => [
  command,
  ...command.subcommands.flatMap(flattenCommands),
]

function buildCommandSpec(
  command: Command,
  path: readonly string[],
  overrides: ReadonlyMap<string, ArgumentCompletion>,
): CommandCompletionSpec {
  const name = path.join(' ')
  const { registeredArguments: values } = command
  return {
    path,
    description: command.description(),
    subcommands: command.commands
      .filter(isVisibleCommand)
      .map((each) => buildCommandSpec(each, [...path, each.name()], overrides)),
    // Merge two lists to get every flag: `visibleOptions` omits most settings, and `command.options` omits `--help`.
    flags: [...new Set([...command.options, ...command.createHelp().visibleOptions(command)])].map(
      buildFlagSpec,
    ),
    values: values.map((value) => overrides.get(name) ?? completionForArgument(name, value)),
    isVariadic: values.at(-1)?.variadic === true,
  }
}

export const isVisibleCommand = (command: Command): boolean =>
  command.parent?.createHelp().visibleCommands(command.parent).includes(command) ?? true

function buildFlagSpec(option: Option): FlagCompletionSpec {
  const names = [option.short, option.long].filter((each) => each !== undefined)
  const value = /[<[](.*?)(\.\.\.)?[>\]]$/.exec(option.flags)?.[1]
  return {
    names,
    description: option.description,
    value: value === undefined ? undefined : completionForPlaceholder(value),
    isRepeatable: option.variadic || /Repeatable\./.test(option.description),
  }
}

/** Derives the type of a flag's value from its placeholder in the help, such as `<path>`. */
function completionForPlaceholder(name: string): ArgumentCompletion {
  if (name === 'path' || name === 'file') return { type: 'file' }
  if (name === 'directory') return { type: 'directory' }
  return name.includes('|') ? oneOf(name.split('|')) : { type: 'anything' }
}

function completionForArgument(command: string, argument: Argument): ArgumentCompletion {
  if (argument.argChoices) return oneOf(argument.argChoices)
  if (command === 'evict') return { type: 'from-agent', kind: 'nodes' }
  if (command === 'withdraw') return { type: 'from-agent', kind: 'announced' }
  if (command === 'explain') return { type: 'from-agent', kind: 'places' }
  return argument.name() === 'file' ? { type: 'file' } : { type: 'anything' }
}

const oneOf = (words: readonly string[]): ArgumentCompletion => ({ type: 'one-of', words })
