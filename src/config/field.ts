/** Declares a setting. Its flag, variable, key in the file, help, documentation and type all follow from that. */

import {
  type Accepted,
  absolutePath,
  duration,
  type Endpoint,
  endpoint,
  type Mistake,
  type Parser,
  trueOrFalse,
  wrong,
} from './parsers.ts'

export type Fields = Readonly<Record<string, Field>>

export type ValuesOf<Declared extends Fields> = {
  readonly [Key in keyof Declared]: Declared[Key] extends Field<infer Value> ? Value : never
}

export interface Field<Value = unknown> extends Ungrouped<Value> {
  readonly group: Group
}

export const groups = ['Cluster', 'Subnets', 'Host network', 'Process', 'Limits', 'Timing'] as const
type Group = (typeof groups)[number]

interface Ungrouped<Value> extends Omit<Spec, keyof Accepted>, Required<Accepted> {
  readonly list: boolean
  parse(written: readonly string[]): { readonly value: Value } | readonly PlacedMistake[]
}

interface PlacedMistake extends Mistake {
  /** The index of the written value. Undefined if the list is wrong as a whole. */
  readonly at?: number
}

interface Spec extends Accepted {
  /** The unit of a plain number, if allowed. */
  readonly unit?: string
  /** In the written form. */
  readonly default?: readonly string[] | ((host: HostFacts) => readonly string[])
  /** Describes the default if the written values do not. */
  readonly defaultText?: string
  readonly about: string
  /** The advantages and drawbacks of other values. */
  readonly trade?: string
  /** The flag without a value means true. */
  readonly isSwitch?: true
  /** Never printed. */
  readonly secret?: true
  /** The path of a file that other users should not read. */
  readonly namesSecret?: true
  /**
   * The invitation carries it. `essential`: hosts do not work together unless it is equal. Nothing that names a file or
   * opens a listener may be shared.
   */
  readonly shared?: 'essential' | 'optional'
  /** `starling up` writes this value for a new host, unless the other settings forbid it. */
  readonly suggested?: string
  /** `starling up` takes the flag alone for this value. It protects containers, so a host must not join without it. */
  readonly bare?: string
  /** The value that `starling set` stages: it takes full effect only once all hosts can follow. */
  readonly stagedValue?: string
  /** A new Kubernetes installation gets this value on all its nodes. */
  readonly inKubernetes?: string
  /** It names where an agent leaves something, so `starling down` asks the running agent for it. */
  readonly isPlace?: true
  /** The address of a listener that the `web` settings protect. */
  readonly isWeb?: true
}

export interface HostFacts {
  readonly hostname: string
}

export const defaultOf = ({ default: written = [] }: Field, host: HostFacts): readonly string[] =>
  typeof written === 'function' ? written(host) : written

/** Puts settings under a common heading. */
export function grouped<Declared extends Record<string, Ungrouped<unknown>>>(
  group: Group,
  ungrouped: Declared,
): { readonly [Key in keyof Declared]: Declared[Key] & { readonly group: Group } } {
  const all = Object.entries(ungrouped).map(([key, field]) => [key, { ...field, group }])
  return Object.fromEntries(all) as ReturnType<typeof grouped<Declared>>
}

export const many = <T>(parser: Parser<T>, most: number, spec: Spec): Ungrouped<readonly T[]> => ({
  value: parser.value ?? 'value',
  bounds: `up to ${most}`,
  ...spec,
  list: true,
  parse(written) {
    const results = written.map((text) => (text.includes('\uFFFD') ? otherEncoding : parser(text)))
    const mistakes: PlacedMistake[] = results.flatMap((each, at) =>
      'value' in each ? [] : { ...each, at },
    )
    if (written.length > most) mistakes.push(wrong(`has more than ${most} values`, ''))
    if (mistakes.length > 0) return mistakes
    return { value: results.flatMap((each) => ('value' in each ? [each.value] : [])) }
  },
})

const otherEncoding = wrong('is not valid UTF-8', 'save it as UTF-8')

export function maybe<T>(parser: Parser<T>, spec: Spec): Ungrouped<T | undefined> {
  // The sources refuse a second value.
  const list = many(parser, Number.POSITIVE_INFINITY, spec)
  return {
    ...list,
    bounds: spec.bounds ?? parser.bounds ?? '',
    list: false,
    parse(written) {
      const result = list.parse(written)
      return 'value' in result ? { value: result.value[0] } : result
    },
  }
}

export const one = <T>(
  parser: Parser<T>,
  spec: Spec & Required<Pick<Spec, 'default'>>,
): Ungrouped<T> => maybe(parser, spec) as Ungrouped<T>

/** A setting with the path of a file. */
export const path = (spec: Spec): Ungrouped<string | undefined> => maybe(absolutePath(4_095), spec)

/** `usual`: the default. A number is in ms. */
export const time = (
  [min, max]: readonly [number, number],
  usual: number | string,
  spec: Spec,
): Ungrouped<number> => one(duration(min, max), { unit: 'ms', default: [`${usual}`], ...spec })

export const onOff = (spec: Spec): Ungrouped<boolean> =>
  one(trueOrFalse, {
    value: 'true|false',
    default: ['false'],
    bounds: 'true or false',
    isSwitch: true,
    ...spec,
  })

export const webListener = (spec: Pick<Spec, 'about' | 'trade'>): Ungrouped<Endpoint | undefined> =>
  maybe(endpoint, {
    value: 'address:port',
    isWeb: true,
    ...spec,
    bounds: 'a loopback address, unless you set webCertFile or insecure',
  })
