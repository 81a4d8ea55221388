/** Turns the arguments of `npm test` into the files to run. */

import { parseArgs } from 'node:util'
import { git } from './changes/difference.ts'
import { selectChanged } from './changes/selection.ts'
import { readDurations } from './durations.ts'
import { projectRoot } from './project-root.ts'
import { divideTests, sliceNumbers, sliceOfHash } from './slices.ts'
import {
  countOf,
  listTestFiles,
  selectTests,
  systemTestGroupOf,
  type TestTier,
  tierOf,
} from './tiers.ts'

export interface TestSelection {
  readonly files: readonly string[]
  /** Lines for the start of the run. Only `--changed` has them. */
  readonly preview?: readonly string[]
  /** Lines for the end of the run: which parts it had, and which commands run the rest. */
  readonly summary: readonly string[]
  /** With `--list`, the files are printed and not run. */
  readonly isListOnly: boolean
  /** The options that are meant for Node's test runner. */
  readonly nodeFlags: readonly string[]
}

type Files = Pick<TestSelection, 'files' | 'preview' | 'summary'>

const tierFlags = ['long', 'system', 'runtimes', 'release'] as const
const ownFlags: readonly string[] = [...tierFlags, 'changed', 'fixed', 'slice', 'list']

/** Returns a line that says what is wrong if the arguments select nothing. */
export function parseTestSelection(args: string[]): TestSelection | string {
  const { values, positionals, tokens } = parseArgs({
    args,
    options: { slice: { type: 'string' } },
    strict: false,
    tokens: true,
  })
  const tier = tierFlags.find((each) => each in values)
  const isDivided = 'fixed' in values || 'slice' in values
  if (isDivided && (tier || positionals.length > 0))
    return '--fixed and --slice choose their own files: leave out paths and tiers'
  const bases = [...(typeof values.changed === 'string' ? [values.changed] : []), ...positionals]
  if ('changed' in values && (isDivided || tier || bases.length > 1))
    return '--changed chooses its own files: give it at most one commit, and no tier or slice'
  const select = (): Files | string => {
    if ('changed' in values) return selectChanged(bases[0])
    if (isDivided) return selectParts({ hasFixedSet: 'fixed' in values, slice: values.slice })
    return selectPaths(positionals.length > 0 ? positionals : ['test'], tier ?? 'quick')
  }
  const selected = select()
  if (typeof selected === 'string') return selected
  const nodeFlags = tokens.flatMap((token) =>
    token.kind === 'option' && !ownFlags.includes(token.name) ? (args[token.index] ?? []) : [],
  )
  return { ...selected, isListOnly: 'list' in values, nodeFlags }
}

function selectPaths(paths: readonly string[], tier: TestTier): Files | string {
  const empty = paths.filter((path) => listTestFiles(path).length === 0)
  if (empty.length > 0) return `no tests in ${empty.join(', ')}`
  const files = new Set(paths.flatMap((path) => selectTests(path, tier)))
  const others = new Set(paths.flatMap(listTestFiles).filter((file) => !files.has(file)))
  const summary = [...Map.groupBy(others, tierOf)].flatMap(([other, left]) => {
    const command = other === 'quick' ? 'npm test' : `npm run test:${other}`
    return [...Map.groupBy(left, systemTestGroupOf)].map(
      ([need, group]) => `left to ${command}: ${countOf(group)}${need ? ` with ${need}` : ''}`,
    )
  })
  return { files: [...files], summary }
}

function selectParts(wanted: {
  readonly hasFixedSet: boolean
  readonly slice: string | boolean | undefined
}): Files | string {
  const numbers = wanted.slice === undefined ? [] : parseSlice(wanted.slice)
  if (typeof numbers === 'string') return numbers
  const { fixed, slices } = divideTests(listTestFiles(`${projectRoot}/test`), readDurations())
  const parts = [
    { name: 'the fixed set', flag: '--fixed', files: fixed, isChosen: wanted.hasFixedSet },
    ...[...slices].map(([number, files]) => ({
      name: `slice ${number} of ${slices.size}`,
      flag: `--slice ${number}`,
      files,
      isChosen: numbers.includes(number),
    })),
  ]
  return {
    files: parts.flatMap(({ isChosen, files }) => (isChosen ? files : [])),
    summary: parts.map(({ name, flag, files, isChosen }) =>
      isChosen
        ? `in this run: ${name}, ${countOf(files)}`
        : `left to npm test -- ${flag}: ${countOf(files)}`,
    ),
  }
}

/** `value` is true if the option has no value. */
function parseSlice(value: string | boolean): readonly number[] | string {
  const choices = `choose ${sliceNumbers.join(', ')} or all`
  if (value === 'all') return sliceNumbers
  if (value === 'commit') {
    const hash = git(projectRoot, 'rev-parse', 'HEAD')
    return hash ? [sliceOfHash(hash)] : `git knows no commit to pick a slice: ${choices}`
  }
  const number = sliceNumbers.find((each) => `${each}` === value)
  if (number) return [number]
  return `${value === true ? '--slice needs a value' : `there is no slice '${value}'`}: ${choices}`
}
