/**
 * Functions for declaring a setting. Its flag, environment variable, file key, help, documentation and type all derive
 * from the declaration.
 */

import {
  absolutePathParser,
  booleanParser,
  durationParser,
  endpointParser,
  type ListenEndpoint,
  makeParseError,
  type ParseError,
  type SettingHelpText,
  type SettingParser,
} from './parsers.ts'

export type SettingFields = Readonly<Record<string, SettingField>>

export type SettingValuesOf<Declared extends SettingFields> = {
  readonly [Key in keyof Declared]: Declared[Key] extends SettingField<infer Value> ? Value : never
}

export interface SettingField<Value = unknown> extends UngroupedSetting<Value> {
  readonly group: SettingGroup
}

export const settingGroups = [
  'Cluster',
  'Subnets',
  'Host network',
  'Process',
  'Limits',
  'Timing',
] as const
type SettingGroup = (typeof settingGroups)[number]

interface UngroupedSetting<Value>
  extends Omit<SettingSpec, keyof SettingHelpText>,
    Required<SettingHelpText> {
  readonly list: boolean
  parse(rawValues: readonly string[]): { readonly value: Value } | readonly IndexedParseError[]
}

interface IndexedParseError extends ParseError {
  /**
   * The index of the invalid value among those given for the setting. Undefined if the error concerns the values as a
   * whole.
   */
  readonly at?: number
}

interface SettingSpec extends SettingHelpText {
  /** The unit of a number that is given without a suffix. */
  readonly unit?: string
  /** The default, as a user would write it. */
  readonly default?: readonly string[] | ((host: HostInfoForDefaults) => readonly string[])
  /** A description of the default, for when `default` cannot express it. */
  readonly defaultText?: string
  readonly about: string
  /** The trade-offs of changing the value. */
  readonly tradeOffs?: string
  /** A warning that `starling up` and `starling set` print when they switch the setting on. */
  readonly warningIfOn?: string
  /** Set if the flag may be given without a value, which means true. */
  readonly isSwitch?: true
  /** Set if the value is secret and must never be printed. */
  readonly secret?: true
  /** The value is the path of a secret file, which other users should not be able to read. */
  readonly isSecretFilePath?: true
  /**
   * Set if joining hosts inherit this setting through the invitation (`starling up --join`). `essential` means that all
   * hosts must have the same value to work together. A setting that names a file or opens a listener must never be
   * shared.
   */
  readonly sharedViaInvitation?: 'essential' | 'optional'
  /** The value that `starling up` writes for a new host, unless it conflicts with the other settings. */
  readonly valueForNewHost?: string
  /**
   * The value that `starling up` uses when the flag is given with no value. For example, a bare `--encrypt` means
   * `required`.
   *
   * Setting this also marks the setting as security-related, so that a joining host cannot override the cluster's
   * value.
   */
  readonly impliedValue?: string
  /**
   * A value that must be rolled out in stages, such as `required` for `encrypt`. After `starling set`, it is enforced
   * only once all hosts are ready.
   */
  readonly stagedValue?: string
  /** Replaces `default` while the setting `kubernetes` is on. */
  readonly defaultOnKubernetes?: string
  /**
   * Set if the setting says where the agent keeps files or kernel state, such as a directory or a bridge. `starling
   * down` uses the running agent's value to clean up.
   */
  readonly isResourceLocation?: true
  /**
   * Set if the value is an HTTP listen address. The TLS and host name settings, such as `webCertFile` and `webName`,
   * apply to that listener.
   */
  readonly isHttpListener?: true
}

export interface HostInfoForDefaults {
  readonly hostname: string
  readonly isKubernetes?: boolean
}

export function defaultValuesOf(
  { default: written = [], defaultOnKubernetes }: SettingField,
  host: HostInfoForDefaults,
): readonly string[] {
  if (host.isKubernetes && defaultOnKubernetes) return [defaultOnKubernetes]
  return typeof written === 'function' ? written(host) : written
}

/** Puts settings under a common heading. */
export function assignSettingsToGroup<Declared extends Record<string, UngroupedSetting<unknown>>>(
  group: SettingGroup,
  ungrouped: Declared,
): { readonly [Key in keyof Declared]: Declared[Key] & { readonly group: SettingGroup } } {
  const all = Object.entries(ungrouped).map(([key, field]) => [key, { ...field, group }])
  return Object.fromEntries(all) as ReturnType<typeof assignSettingsToGroup<Declared>>
}

export const defineListSetting = <T>(
  parser: SettingParser<T>,
  maxItems: number,
  spec: SettingSpec,
): UngroupedSetting<readonly T[]> => ({
  value: parser.value ?? 'value',
  bounds: `up to ${maxItems}`,
  ...spec,
  list: true,
  parse(written) {
    const results = written.map((text) =>
      text.includes('\uFFFD') ? invalidUtf8Error : parser(text),
    )
    const errors: IndexedParseError[] = results.flatMap((each, at) =>
      'value' in each ? [] : { ...each, at },
    )
    if (written.length > maxItems)
      errors.push(makeParseError(`has more than ${maxItems} values`, ''))
    if (errors.length > 0) return errors
    return { value: results.flatMap((each) => ('value' in each ? [each.value] : [])) }
  },
})

const invalidUtf8Error = makeParseError('is not valid UTF-8', 'save it as UTF-8')

export function defineOptionalSetting<T>(
  parser: SettingParser<T>,
  spec: SettingSpec,
): UngroupedSetting<T | undefined> {
  // Parse the setting as a list, and take the first item. The list needs no length limit, because the settings loader
  // rejects multiple values for a setting with `list: false`.
  const list = defineListSetting(parser, Number.POSITIVE_INFINITY, spec)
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

export const defineScalarSetting = <T>(
  parser: SettingParser<T>,
  spec: SettingSpec & Required<Pick<SettingSpec, 'default'>>,
): UngroupedSetting<T> => defineOptionalSetting(parser, spec) as UngroupedSetting<T>

/** A setting with the path of a file. */
export const definePathSetting = (spec: SettingSpec): UngroupedSetting<string | undefined> =>
  defineOptionalSetting(absolutePathParser(4_095), spec)

/** Declares a duration setting. `defaultValue` is the default, and numbers are milliseconds. */
export const defineDurationSetting = (
  [min, max]: readonly [number, number],
  defaultValue: number | string,
  spec: SettingSpec,
): UngroupedSetting<number> =>
  defineScalarSetting(durationParser(min, max), {
    unit: 'ms',
    default: [`${defaultValue}`],
    ...spec,
  })

export const defineBooleanSetting = (spec: SettingSpec): UngroupedSetting<boolean> =>
  defineScalarSetting(booleanParser, {
    value: 'true|false',
    default: ['false'],
    bounds: 'true or false',
    isSwitch: true,
    ...spec,
  })

export const defineHttpListenerSetting = (
  spec: Pick<SettingSpec, 'about' | 'tradeOffs'>,
): UngroupedSetting<ListenEndpoint | undefined> =>
  defineOptionalSetting(endpointParser, {
    value: 'address:port',
    isHttpListener: true,
    ...spec,
    bounds: 'a loopback address, unless you set webCertFile or insecure',
  })
