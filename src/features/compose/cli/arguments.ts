/** Splits a command line of `docker compose`, only as far as is needed to find its files and services. */

import { parseArgs } from 'node:util'

export interface Option {
  /** The long name, if the option is one of those below. */
  readonly name: string
  readonly value: string | undefined
}

export interface Invocation {
  readonly globals: readonly Option[]
  /** True with `--cluster`, which is not among `globals`. */
  readonly isCluster?: boolean
  readonly command: string
  readonly options: readonly Option[]
  /** Usually the services. See `servicesNamedIn`. */
  readonly operands: readonly string[]
  /** True if the last option lacks its value, for which it would take any word that followed. */
  readonly isCutShort: boolean
}

/** The options that take a value, each with its letter if it has one. */
const globalOptions =
  'ansi env-file file/f insecure-registry parallel profile progress project-directory project-name/p workdir'
const optionsByCommand: ReadonlyMap<string, string> = new Map([
  ['up', 'attach exit-code-from no-attach pull scale timeout/t wait-timeout'],
  ['move', 'timeout/t wait-timeout'],
  ['drain', 'timeout/t wait-timeout'],
  ['create', 'pull scale'],
  ['start', 'wait-timeout'],
  ['restart', 'timeout/t'],
  [
    'run',
    'cap-add cap-drop entrypoint env/e env-from-file label/l labels name publish/p pull user/u volume/v volumes workdir/w',
  ],
  ['config', 'format hash output/o'],
  ['down', 'rmi timeout/t'],
  ['attach', 'detach-keys index'],
  ['commit', 'author/a change/c index message/m'],
  ['cp', 'index'],
  ['events', 'since until'],
  ['exec', 'env/e index user/u workdir/w'],
  ['export', 'index output/o'],
  ['images', 'format'],
  ['kill', 'signal/s'],
  ['logs', 'index since tail/n until'],
  ['port', 'index protocol'],
  ['ps', 'filter format status'],
  ['stats', 'format'],
  ['stop', 'timeout/t'],
  ['volumes', 'format'],
])

export function parseInvocation(args: readonly string[]): Invocation {
  const {
    options: globals,
    operands: [written = '', ...rest],
  } = split(args, globalOptions, 'first-operand')
  const command = written === 'convert' ? 'config' : written
  const withValue = optionsByCommand.get(command) ?? ''
  const { options, operands } = split(
    rest,
    withValue,
    command === 'run' || command === 'exec' ? 'first-operand' : 'end',
  )
  const isCutShort = options.some(
    ({ name, value }) => value === undefined && withValue.split(/[ /]/).includes(name),
  )
  return { globals, command, options, operands, isCutShort }
}

export function servicesNamedIn({ command, operands }: Invocation): readonly string[] {
  if (command === 'cp') return operands.flatMap((each) => /^([\w.-]+):/.exec(each)?.[1] ?? [])
  if (command === 'scale') return operands.map(serviceIn)
  return ['run', 'exec', 'port', 'commit'].includes(command) ? operands.slice(0, 1) : operands
}

/** Reads `SERVICE=NUMBER`. */
export const serviceIn = (text: string): string => text.replace(/=.*/s, '')

/** `names` are the spellings of one flag. As in Compose, the last one counts. Undefined if it is not given. */
export function flagOf(options: readonly Option[], ...names: string[]): boolean | undefined {
  const last = options.findLast(({ name }) => names.includes(name))
  return last && /^(1|t)/i.test(last.value ?? 'true')
}

export const hasFlag = (options: readonly Option[], ...names: string[]): boolean =>
  flagOf(options, ...names) === true

export const hasAnyFlag = (options: readonly Option[], ...names: string[]): boolean =>
  names.some((name) => hasFlag(options, name))

export const isDryRun = ({ globals, options }: Invocation): boolean =>
  hasFlag([...globals, ...options], 'dry-run')

export const valuesOf = (options: readonly Option[], wanted: string): string[] =>
  options.flatMap(({ name, value = '' }) => (name === wanted ? value : []))

export const withoutOptions = (options: readonly Option[], ...names: string[]): Option[] =>
  options.filter(({ name }) => !names.includes(name))

export const onlyOptions = (options: readonly Option[], ...names: string[]): Option[] =>
  options.filter(({ name }) => names.includes(name))

export const toWords = (options: readonly Option[]): string[] =>
  options.map(
    ({ name, value }) =>
      `${name.length > 1 ? '--' : '-'}${name}${value === undefined ? '' : `=${value}`}`,
  )

function split(
  args: readonly string[],
  withValue: string,
  optionsUntil: 'first-operand' | 'end',
): Pick<Invocation, 'options' | 'operands'> {
  const known = withValue.split(' ').map((each) => {
    const [name = '', short] = each.split('/')
    return [name, { type: 'string', ...(short && { short }) }] as const
  })
  const longNameOf = (letter: string) =>
    known.find(([, { short }]) => short === letter)?.[0] ?? letter
  const { tokens } = parseArgs({
    args: [...args],
    options: Object.fromEntries(known),
    strict: false,
    tokens: true,
  })
  const options: Option[] = []
  const operands: string[] = []
  for (const [index, [first, ...others]] of Map.groupBy(tokens, (token) => token.index)) {
    if (first?.kind === 'positional' && optionsUntil === 'first-operand')
      return { options, operands: args.slice(index) }
    if (first?.kind === 'positional') operands.push(first.value)
    if (first?.kind !== 'option') continue
    // Node does not know the form `-f=FILE`.
    const [, letter, written] = /^-(\w)=(.*)$/s.exec(args[index] ?? '') ?? []
    if (letter) options.push({ name: longNameOf(letter), value: written })
    else
      for (const each of [first, ...others])
        if (each.kind === 'option') options.push({ name: each.name, value: each.value })
  }
  return { options, operands }
}
