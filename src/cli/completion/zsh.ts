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

${flattenCommands(program).map(stepFunction).join('\n\n')}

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

function stepFunction({ path, steps, flags, values, isVariadic }: CommandCompletionSpec): string {
  const name = nameOf(path)
  const specs = [
    ...flags.map(flagSpec),
    ...(steps.length > 0
      ? [`'1: :->command'`, `'*:: :->below'`]
      : values.map((value, at) => {
          const place = isVariadic && at === values.length - 1 ? '*' : at + 1
          return `'${place}: :${action(value)}'`
        })),
  ]
  const below =
    steps.length === 0
      ? ''
      : `
  case $state in
  command)
    local -a commands=(
${steps.map((step) => `      ${quoted(`${step.path.at(-1)}:${firstSentence(step.about)}`)}`).join('\n')}
    )
    _describe command commands ;;
  below)
    case $line[1] in
${steps.map((step) => `    ${step.path.at(-1)}) ${nameOf(step.path)} ;;`).join('\n')}
    esac ;;
  esac`
  return `${name}() {
  local context state state_descr line
  typeset -A opt_args
  _arguments ${steps.length > 0 ? '-C ' : ''}-s ${specs.map((spec) => `\\\n    ${spec}`).join(' ')}${below}
}`
}

const nameOf = (path: readonly string[]): string => ['_starling_at', ...path].join('_')

function flagSpec({ names, about, value, isRepeatable }: FlagCompletionSpec): string {
  const text = `[${firstSentence(about).replace(/[\][:\\]/g, '\\$&')}]${value ? `: :${action(value)}` : ''}`
  const others = isRepeatable ? '*' : names.length > 1 ? `(${names.join(' ')})` : ''
  // In a zsh option spec, a trailing `=` accepts both `--flag=value` and `--flag value`.
  const spelt = names.map((name) => (value && name.startsWith('--') ? `${name}=` : name))
  if (spelt.length === 1) return quoted(`${others}${spelt[0]}${text}`)
  return `${quoted(others)}{${spelt.join(',')}}${quoted(text)}`
}

const action = createCompletionFormatter({
  // In zsh, a single space as the action offers no completions.
  anything: ' ',
  file: '_files',
  directory: '_files -/',
  oneOf: (words) => `(${words})`,
  fromAgent: (what) => `_starling_ask ${what}`,
})

const quoted = (text: string): string => `'${text.replaceAll("'", `'\\''`)}'`
