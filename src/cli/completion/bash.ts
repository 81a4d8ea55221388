/** Generates the completion script for bash. */

import {
  type ArgumentCompletion,
  type CommandCompletionSpec,
  createCompletionFormatter,
  type FlagCompletionSpec,
  flattenCommands,
} from './grammar.ts'

/**
 * Returns the script, which avoids two of bash's usual mechanisms. It splits the command line into words itself,
 * because bash would split IPv6 addresses at their colons. It also matches the agent's suggestions as plain strings,
 * because `compgen -W` would expand them as shell code.
 */
export const bashScript = (program: CommandCompletionSpec): string => `# bash completion of starling
# Written by: starling completion bash

_starling_at() {
  # What the command $1 knows: further commands, options, what its values are
  commands='' options='' values=''
  case $1 in
${flattenCommands(program).map(formatCommandCase).join('\n')}
  esac
}

_starling_option() {
  # What the value of option $2 of command $1 is; empty: it takes none
  case "$1 $2" in
${flattenCommands(program).flatMap(optionCases).join('\n')}
  *) kind='' ;;
  esac
}

_starling_propose() {
  # $1: what is wanted, as _starling_at says it; $2: what is written of it
  local word
  case $1 in
  any) ;;
  file)
    compopt -o filenames 2>/dev/null
    while IFS= read -r word; do COMPREPLY+=("$word"); done < <(compgen -f -- "$2") ;;
  directory)
    compopt -o filenames 2>/dev/null
    while IFS= read -r word; do COMPREPLY+=("$word"); done < <(compgen -d -- "$2") ;;
  ask:*)
    while IFS= read -r word; do
      [[ $word == "$2"* ]] && COMPREPLY+=("$word")
    done < <(starling complete "\${1#ask:}" -- "\${words[@]}" 2>/dev/null) ;;
  *)
    for word in $1; do [[ $word == "$2"* ]] && COMPREPLY+=("$word"); done ;;
  esac
}

_starling() {
  local line=\${COMP_LINE:0:COMP_POINT} words written path='' count=0 word kind='' dropped
  local commands options values
  COMPREPLY=()
  read -ra words <<<"$line"
  # Behind a blank a new word begins
  [[ $line == *[[:blank:]] ]] && words+=('')
  written=\${words[-1]}
  _starling_at ''
  for word in "\${words[@]:1:\${#words[@]}-2}"; do
    if [[ $kind != '' ]]; then kind=''; continue; fi
    if [[ $word == -* ]]; then
      [[ $word == *=* ]] || _starling_option "$path" "$word"
    elif [[ " $commands " == *" $word "* ]]; then
      path="\${path:+$path }$word"
      _starling_at "$path"
    else
      count=$((count + 1))
    fi
  done
  if [[ $kind == '' && $written == --*=* ]]; then
    _starling_option "$path" "\${written%%=*}"
    written=\${written#*=}
    _starling_propose "\${kind:-any}" "$written"
  elif [[ $kind != '' ]]; then
    _starling_propose "$kind" "$written"
  elif [[ $written == -* ]]; then
    _starling_propose "$options" "$written"
  elif [[ $commands != '' ]]; then
    _starling_propose "$commands" "$written"
  else
    local -a each
    IFS=';' read -ra each <<<"$values"
    [[ $values == *';*' ]] && ((count >= \${#each[@]} - 1)) && count=$((\${#each[@]} - 2))
    _starling_propose "\${each[count]-any}" "$written"
  fi
  # bash replaces only what follows the last colon
  if [[ $written == *:* && $COMP_WORDBREAKS == *:* ]]; then
    dropped=\${written%"\${written##*:}"}
    COMPREPLY=("\${COMPREPLY[@]#"$dropped"}")
  fi
}

complete -F _starling starling
`

function formatCommandCase({
  path,
  subcommands,
  flags,
  values,
  isVariadic,
}: CommandCompletionSpec): string {
  const commands = subcommands.map((command) => command.path.at(-1)).join(' ')
  const options = flags.flatMap(({ names }) => names).join(' ')
  const kinds = [...values.map(completionKeywordOf), ...(isVariadic ? ['*'] : [])].join(';')
  return `  '${path.join(' ')}') commands='${commands}' options='${options}' values='${kinds}' ;;`
}

const optionCases = ({ path, flags }: CommandCompletionSpec): string[] =>
  flags.filter(takesValue).map(({ names, value }) => {
    const patterns = names.map((name) => `'${path.join(' ')} ${name}'`).join(' | ')
    return `  ${patterns}) kind='${completionKeywordOf(value)}' ;;`
  })

const takesValue = (
  flag: FlagCompletionSpec,
): flag is FlagCompletionSpec & { value: ArgumentCompletion } => flag.value !== undefined

/**
 * Returns the keyword that tells the bash script how to complete a value. `any` means that the value is free text, so
 * there is nothing to suggest.
 */
const completionKeywordOf = createCompletionFormatter({
  anything: 'any',
  file: 'file',
  directory: 'directory',
  oneOf: (words) => words,
  fromAgent: (kind) => `ask:${kind}`,
})
