/** Reads the YAML settings file and the key files. */

import { readFileSync, statSync } from 'node:fs'
import { isMap, isScalar, isSeq, LineCounter, type Node, parseDocument, stringify } from 'yaml'
import { errorMessageOf } from '../ports/errors.ts'
import { decodeLines, decodeText } from '../wire/files/text.ts'
import { didYouMean } from './names.ts'
import { hexKeyParser as clusterKey } from './parsers.ts'
import type { SettingsSchema } from './schema.ts'
import type {
  ConfigProblem,
  RawSetting,
  RawSettingValue,
  RawSettingValues,
  SettingsSource,
} from './source.ts'

export function readSettingsFile(
  schema: SettingsSchema,
  path: string,
  namedBy: string,
): SettingsSource {
  const bytes = readBytesOrProblem(path, namedBy)
  return 'mend' in bytes
    ? emptySource([bytes])
    : parseSettingsFromYaml(schema, decodeSettingsFile(bytes), path)
}

/**
 * Decodes a settings file. Replaces non-breaking spaces, which are common in text copied from web pages and which YAML
 * does not treat as whitespace.
 */
export const decodeSettingsFile = (bytes: Uint8Array): string =>
  decodeText(bytes).replaceAll('\u00A0', ' ')

/** Formats settings as the YAML text of a settings file. */
export function formatSettingsFile({ fieldOf }: SettingsSchema, values: RawSettingValues): string {
  const entries = [...values].map(([key, all]) => [key, fieldOf(key).list ? all : all[0]])
  return stringify(Object.fromEntries(entries), { schema: 'failsafe' })
}

export function readKeyFile(path: string, where: string): string | ConfigProblem {
  const bytes = readBytesOrProblem(path, where)
  if ('mend' in bytes) return bytes
  const lines = decodeLines(bytes)
  const result = clusterKey(lines.join('\n'))
  if ('value' in result) return result.value
  return {
    where: path,
    message: lines.length === 0 ? 'is empty' : 'does not hold exactly 64 hex digits',
    mend: "write the cluster's key into it; openssl rand -hex 32 makes one for a new cluster",
  }
}

/** Reads a file with one key per line, or returns the problem with it. The file may be empty. */
export function readKeyListFile(path: string, where: string): readonly string[] | ConfigProblem {
  const bytes = readBytesOrProblem(path, where)
  if ('mend' in bytes) return bytes
  const results = decodeLines(bytes).map(clusterKey)
  const keys = results.flatMap((result) => ('value' in result ? [result.value] : []))
  if (keys.length === results.length && keys.length <= maxAcceptedKeys) return keys
  return {
    where: path,
    message: `does not hold up to ${maxAcceptedKeys} lines of exactly 64 hex digits`,
    mend: 'write one key per line',
  }
}

const maxAcceptedKeys = 4

/** Returns a warning if a file that holds a secret is world-readable. */
export function worldReadableWarnings(path: string): string[] {
  try {
    const { mode, size } = statSync(path)
    return mode & 0o004 && size > 0
      ? [`everyone on this host can read the key in ${path}: chmod 600 ${path}`]
      : []
  } catch {
    // Ignore the error here. It is reported when the file is read.
    return []
  }
}

export function readBytesOrProblem(path: string, where: string): Buffer | ConfigProblem {
  try {
    return readFileSync(path)
  } catch (thrown) {
    const message = `cannot read ${path}: ${describeFileError(thrown)}`
    return { where, message, mend: 'name a file that the agent can read' }
  }
}

/** Describes a file system error in plain words. */
function describeFileError(thrown: unknown): string {
  const code = (thrown as NodeJS.ErrnoException).code
  if (code === 'ENOENT') return 'it does not exist'
  if (code === 'EACCES') return 'permission denied'
  if (code === 'EISDIR') return 'it is a directory'
  return errorMessageOf(thrown)
}

export function parseSettingsFromYaml(
  { keys, fieldOf }: SettingsSchema,
  text: string,
  path: string,
): SettingsSource {
  // Reject an empty file, because it may have been truncated, and the defaults would put the agent in the wrong
  // cluster. /dev/null is allowed, since naming it is deliberate.
  if (text.trim() === '' && path !== '/dev/null') {
    const fix = 'write settings into it, or do not name it'
    return emptySource([{ where: path, message: 'is empty', mend: fix }])
  }
  if (text.includes('\0')) {
    return emptySource([{ where: path, message: 'is not text', mend: 'save it as UTF-8' }])
  }
  const lines = new LineCounter()
  // The failsafe schema keeps all scalars as strings, so a key of 64 decimal digits does not become a number, nor `no`
  // a boolean.
  const document = parseDocument(text, { schema: 'failsafe', lineCounter: lines })
  const locationAt = (offset: number): string => `${path}:${lines.linePos(offset).line}`
  if (document.errors.length > 0) {
    return emptySource(
      document.errors.map((error) => ({
        where: locationAt(error.pos[0]),
        message: error.message.split(/ at line |\n/)[0] ?? 'is not YAML',
        mend: 'correct the YAML',
      })),
    )
  }
  const root = document.contents
  if (root === null) return emptySource([])
  if (!isMap(root)) {
    return emptySource([
      { where: path, message: 'is not a map', mend: 'write lines of key: value' },
    ])
  }
  const rawSettings = new Map<string, RawSetting>()
  const problems: ConfigProblem[] = []
  for (const pair of root.items) {
    const keyNode = pair.key as Node | null
    const where = locationAt(keyNode?.range?.[0] ?? 0)
    const key = isScalar(keyNode) ? String(keyNode.value) : ''
    if (!keys.includes(key)) {
      const mend = didYouMean(key, keys) ?? 'docs/reference/configuration.md lists them all'
      problems.push({ where, message: `${JSON.stringify(key)} is an unknown key`, mend })
      continue
    }
    const values = valuesFromYamlNode(
      { key, list: fieldOf(key).list },
      pair.value as Node | null,
      locationAt,
    )
    if (Array.isArray(values)) rawSettings.set(key, { from: 'file', where, values })
    else problems.push({ where, message: `${key} ${values.message}`, mend: values.mend })
  }
  return { rawSettings, problems }
}

const emptySource = (problems: readonly ConfigProblem[]): SettingsSource => ({
  rawSettings: new Map(),
  problems,
})

function valuesFromYamlNode(
  { key, list }: { readonly key: string; readonly list: boolean },
  node: Node | null,
  locationAt: (offset: number) => string,
): RawSettingValue[] | { message: string; mend: string } {
  if (node === null || (isScalar(node) && node.value === '')) {
    return { message: 'has no value', mend: 'write one or remove the line' }
  }
  const nodes = list && isSeq(node) ? node.items : [node]
  const values: RawSettingValue[] = []
  for (const item of nodes) {
    if (!isScalar(item)) {
      return list
        ? { message: 'is not a list of plain values', mend: `write ${key}: [a, b]` }
        : { message: 'is not a plain value', mend: `write ${key}: VALUE` }
    }
    values.push({ text: String(item.value), where: locationAt(item.range?.[0] ?? 0) })
  }
  return values
}
