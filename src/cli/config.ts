/**
 * Implements `starling config`, which shows the running agent's settings. Given flags or environment variables, it
 * shows the settings that a new agent would use.
 */

import { readStoredPools } from '../adapters/store/store.ts'
import { formatConfigProblems, loadConfig } from '../config/config.ts'
import { settingsSchemaOf } from '../config/schema.ts'
import type { EffectiveSetting, LoadedConfig } from '../config/source.ts'
import type { CliFeatures } from './feature.ts'
import { formatTable, type TableColumn } from './layout.ts'
import { exitCode, printJson, queryTimeoutMs } from './session.ts'

export async function showConfig(args: readonly string[], features: CliFeatures): Promise<number> {
  const result = loadConfigOrPrintProblems(args, ['--json'], features)
  if (!result) return exitCode.usage
  const hasOnlyDefaults = result.settings.every(
    ({ key, from }) => from === 'default' || key === 'socket',
  )
  const running = hasOnlyDefaults
    ? await fetchRunningSettings(result.config.socket, result.settings)
    : undefined
  const settings = running ?? result.settings
  if (args.includes('--json')) {
    printJson({
      settings,
      /** Whether `settings` came from a running agent. */
      running: running !== undefined,
    })
    return exitCode.success
  }
  // Truncate values only on a terminal, because piped output is searched and saved.
  const shown = process.stdout.isTTY ? columns : columns.map(({ shorten: _, ...whole }) => whole)
  console.log(formatTable(settings, shown).join('\n'))
  console.log(
    running
      ? '\nThe agent of this host runs with these settings.'
      : '\nAn agent that you start here, with the same flags and variables, would have these settings.',
  )
  return exitCode.success
}

/**
 * Loads the settings. If they are invalid, prints the problems and returns undefined. `commandFlags` lists the
 * command's own flags, which are not settings.
 */
export function loadConfigOrPrintProblems(
  args: readonly string[],
  commandFlags: readonly string[],
  features: CliFeatures,
): LoadedConfig | undefined {
  const schema = settingsSchemaOf(features)
  const result = loadConfig({
    schema,
    args,
    env: process.env,
    commandFlags,
    storedPools: readStoredPools,
  })
  if (!result.ok) {
    if (args.includes('--json')) printJson({ problems: result.problems })
    console.error(formatConfigProblems(result.problems))
    return undefined
  }
  for (const warning of result.warnings) console.error(`starling: ${warning}`)
  return result
}

/**
 * Fetches the running agent's settings, or undefined if no agent responds. Each value is converted to the type that it
 * has in `defaults`.
 */
async function fetchRunningSettings(
  socket: string,
  defaults: readonly EffectiveSetting[],
): Promise<readonly EffectiveSetting[] | undefined> {
  const { ApiError, withApiClient } = await import('../api/client.ts')
  const answer = await withApiClient(socket, (agent) => agent.call('Settings', {}, queryTimeoutMs))
  if (answer instanceof ApiError) return undefined
  const running = new Map(answer.settings.map((setting) => [setting.key, setting]))
  return defaults.flatMap(({ key, value }) => {
    const setting = running.get(key)
    if (!setting) return []
    const from = setting.from as EffectiveSetting['from']
    return [{ key, value: coerceToTypeOf(value, setting.values), from, where: setting.where }]
  })
}

function coerceToTypeOf(
  defaultValue: EffectiveSetting['value'],
  values: readonly string[],
): EffectiveSetting['value'] {
  if (Array.isArray(defaultValue)) return values
  const [value = null] = values
  if (value === null) return null
  if (typeof defaultValue === 'boolean') return value === 'true'
  return typeof defaultValue === 'number' ? Number(value) : value
}

const columns: readonly TableColumn<EffectiveSetting>[] = [
  { title: 'SETTING', text: ({ key }) => key },
  {
    title: 'VALUE',
    text: ({ value }) => (Array.isArray(value) ? value.join(', ') : String(value ?? '')) || '-',
    format: ({ from }) => (from === 'default' ? undefined : 'bold'),
    shorten: { to: 20, keep: 'start' },
  },
  {
    title: 'FROM',
    text: ({ from, where }) => (where === '' ? from : `${from} ${where}`),
    format: ({ from }) => (from === 'default' ? 'dim' : 'green'),
    shorten: { to: 20, keep: 'end' },
  },
]
