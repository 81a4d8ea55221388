/** Generates the completion script for zsh. */

import {
  type CommandCompletionSpec,
  createCompletionFormatter,
  type FlagCompletionSpec,
  firstSentence,
  flattenCommands,
} from './grammar.ts'

export const zshScript = (program: CommandCompletionSpec): string => `#compdef starling
# zsh completion of starling
# Written by: starling completion zsh

_starling_ask() {
  # The last argument is ours, those before it are for compadd. $_starling_line is the whole line: $words begins with the command
  local -a found
  found=("\${(@f)$(starling complete $argv[-1] -- "\${_starling_line[@]}" 2>/dev/null)}")
  found=(\${found:#})
  (($#found)) && compadd "\${(@)argv[1,-2]}" -a found
}

${flattenCommands(program).map(formatCommandFunction).join('\n\n')}

_starling() {
  local -a _starling_line=($words)
  _starling_at
}

# Sourced, or autoloaded by the completion system
if [[ $funcstack[1] == _starling ]]; then
  _starling "$@"
else
  compdef _starling starling
fi
`

function formatCommandFunction({
  path,
  subcommands,
  flags,
  values,
  isVariadic,
}: CommandCompletionSpec): string {
  const name = functionNameOf(path)
  const specs = [
    ...flags.map(flagSpec),
    ...(subcommands.length > 0
      ? [`'1: :->command'`, `'*:: :->below'`]
      : values.map((value, at) => {
          const place = isVariadic && at === values.length - 1 ? '*' : at + 1
          return `'${place}: :${formatCompletionAction(value)}'`
        })),
  ]
  const below =
    subcommands.length === 0
      ? ''
      : `
  case $state in
  command)
    local -a commands=(
${subcommands.map((command) => `      ${quoteForZsh(`${command.path.at(-1)}:${firstSentence(command.description)}`)}`).join('\n')}
    )
    _describe command commands ;;
  below)
    case $line[1] in
${subcommands.map((command) => `    ${command.path.at(-1)}) ${functionNameOf(command.path)} ;;`).join('\n')}
    esac ;;
  esac`
  return `${name}() {
  local context state state_descr line
  typeset -A opt_args
  _arguments ${subcommands.length > 0 ? '-C ' : ''}-s ${specs.map((spec) => `\\\n    ${spec}`).join(' ')}${below}
}`
}

const functionNameOf = (path: readonly string[]): string => ['_starling_at', ...path].join('_')

function flagSpec({ names, description, value, isRepeatable }: FlagCompletionSpec): string {
  const text = `[${firstSentence(description).replace(/[\][:\\]/g, '\\$&')}]${value ? `: :${formatCompletionAction(value)}` : ''}`
  const others = isRepeatable ? '*' : names.length > 1 ? `(${names.join(' ')})` : ''
  // In a zsh option spec, a trailing `=` accepts both `--flag=value` and `--flag value`.
  const spelt = names.map((name) => (value && name.startsWith('--') ? `${name}=` : name))
  if (spelt.length === 1) return quoteForZsh(`${others}${spelt[0]}${text}`)
  return `${quoteForZsh(others)}{${spelt.join(',')}}${quoteForZsh(text)}`
}

const formatCompletionAction = createCompletionFormatter({
  // In zsh, a single space as the action offers no completions.
  anything: ' ',
  file: '_files',
  directory: '_files -/',
  oneOf: (words) => `(${words})`,
  fromAgent: (kind) => `_starling_ask ${kind}`,
})

const quoteForZsh = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`
