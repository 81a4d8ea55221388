/**
 * Writes a support bundle as a compressed tar archive. Secrets are always masked. Names and addresses are anonymized on
 * request.
 */

import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { hostname, release } from 'node:os'
import { stripVTControlCharacters } from 'node:util'
import { gzipSync } from 'node:zlib'
import { createTar, type TarFileInput } from 'nanotar'
import { knownFact, readProgramOutput } from '../../adapters/doctor/fact.ts'
import { runProgram } from '../../adapters/firewall/program.ts'
import { createNewFileAtomically } from '../../adapters/host/atomic-file.ts'
import { ApiError, withApiClient } from '../../api/client.ts'
import { errorCodeOf } from '../../ports/errors.ts'
import type * as api from '../../wire/proto/starling.ts'
import { queryTimeoutMs } from '../session.ts'
import { formatEventAsJson } from '../watch.ts'
import { type Anonymizer, createAnonymizer } from './anonymize.ts'
import type { CheckVerdict, DoctorFacts, GatewayProbe, ReportLine } from './check.ts'
import { collectNamesToAnonymize } from './names.ts'
import { formatReport } from './report.ts'

export interface DoctorReport {
  readonly verdict: CheckVerdict
  readonly lines: readonly ReportLine[]
  readonly reachability: readonly GatewayProbe[]
}

export interface SupportBundleOptions {
  readonly path: string
  readonly socket: string
  readonly anonymize: boolean
  /** Strings to mask wherever they occur in the bundle. */
  readonly secrets: readonly string[]
  readonly facts: DoctorFacts
  /** The settings that an agent started here would have. Used when no agent answers. */
  readonly settings: readonly api.SettingInfo[]
  readonly report: DoctorReport
}

/** Returns an error message if `path` already exists, or else undefined. */
export const checkBundlePathIsFree = (path: string): string | undefined =>
  existsSync(path) ? `${path} is there already: remove it, or name another file` : undefined

/**
 * Writes the support bundle, an archive of diagnostic data. Resolves with an error message, or with undefined on
 * success.
 */
export async function writeSupportBundle(
  options: SupportBundleOptions,
): Promise<string | undefined> {
  const { facts, path, socket } = options
  // Fetch leases and events here: no check uses them, so they are not in `facts`.
  const answers = await withApiClient(socket, (agent) =>
    Promise.all([
      agent.call('Leases', {}, queryTimeoutMs),
      agent.call('Events', { last: 0 }, queryTimeoutMs),
    ]),
  )
  const [leases, { events }] = answers instanceof ApiError ? [undefined, { events: [] }] : answers
  const settings = facts.agent?.settings ?? options.settings
  const missing = facts.agent ? [] : [`agent: ${facts.absence}`]
  if (answers instanceof ApiError) missing.push(`leases, events: ${answers.message}`)
  const contents: BundleContents = {
    jsonFiles: {
      'doctor.json': options.report,
      'settings.json': settings,
      'versions.json': await collectVersions(facts),
      'sysctl.json': Object.fromEntries(facts.sysctls),
      ...(facts.agent && {
        'status.json': facts.agent.status,
        'claims.json': facts.agent.claims,
        'routes.json': facts.agent.routes,
        'peers.json': facts.agent.peers,
      }),
      ...(leases && { 'leases.json': leases }),
    },
    textFiles: {
      'doctor.txt': stripVTControlCharacters(
        formatReport(options.report.lines, facts.reachability).join('\n'),
      ),
    },
    jsonLinesFiles: { 'events.jsonl': events.map((event) => JSON.parse(formatEventAsJson(event))) },
  }
  await addHostNetworkDumps(contents, facts, missing)
  contents.textFiles['missing.txt'] = missing.join('\n')
  const replace = options.anonymize
    ? createAnonymizer(
        collectNamesToAnonymize({
          agent: facts.agent,
          leases: leases?.leases ?? [],
          events,
          settings,
          links: [...facts.links.keys()],
          hostname: hostname(),
        }),
        randomBytes(32),
      )
    : (text: string) => text
  const entries = toTarEntries(contents, (text) => replace(maskSecrets(text, options.secrets)))
  try {
    const attrs = { mode: '600', uid: 0, gid: 0 }
    // Append the two zero blocks that must end a tar archive. For some archive sizes, the library writes too few.
    const archive = Buffer.concat([createTar(entries, { attrs }), Buffer.alloc(1_024)])
    await createNewFileAtomically(path, gzipSync(archive), 0o600)
    return undefined
  } catch (thrown) {
    const code = errorCodeOf(thrown)
    if (code === 'EEXIST') return checkBundlePathIsFree(path)
    return `${path} cannot be written (${code}): name a file where you may write`
  }
}

interface BundleContents {
  readonly jsonFiles: Record<string, unknown>
  readonly textFiles: Record<string, string>
  readonly jsonLinesFiles: Record<string, readonly unknown[]>
}

function toTarEntries(
  { jsonFiles, textFiles, jsonLinesFiles }: BundleContents,
  clean: Anonymizer,
): TarFileInput[] {
  const entry = (name: string, data: string) => ({ name: `${archiveDirectory}/${name}`, data })
  return [
    ...Object.entries(jsonFiles).map(([name, value]) =>
      entry(name, `${JSON.stringify(sanitizeJson(value, clean), null, 2)}\n`),
    ),
    ...Object.entries(textFiles).map(([name, text]) => entry(name, `${clean(text)}\n`)),
    ...Object.entries(jsonLinesFiles).map(([name, values]) =>
      entry(
        name,
        values.map((value) => `${JSON.stringify(sanitizeJson(value, clean))}\n`).join(''),
      ),
    ),
  ]
}

const archiveDirectory = 'starling-doctor'

/**
 * Applies `sanitize` to every string in a JSON value. Keys are left alone, except for sysctl paths, which contain
 * interface names.
 */
function sanitizeJson(value: unknown, sanitize: Anonymizer): unknown {
  if (typeof value === 'string') return sanitize(value)
  if (Array.isArray(value)) return value.map((each) => sanitizeJson(each, sanitize))
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value).map(([key, inner]) => [
      key.includes('/') ? sanitize(key) : key,
      sanitizeJson(inner, sanitize),
    ]),
  )
}

/** Masks secrets in free text, such as names or firewall rule comments. The settings are already masked. */
function maskSecrets(text: string, secrets: readonly string[]): string {
  const known = secrets.reduce((left, secret) => left.replaceAll(secret, mask), text)
  return known
    .replace(/starling-token:[A-Za-z0-9_-]+/g, `starling-token:${mask}`)
    .replace(/-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]*-----END [A-Z ]*PRIVATE KEY-----/g, mask)
}

const mask = '********'

async function addHostNetworkDumps(
  contents: BundleContents,
  facts: DoctorFacts,
  missing: string[],
): Promise<void> {
  const ipCommands = [
    ...[4, 6].flatMap((family) => [
      { name: `ip-route${family}.json`, words: [`-${family}`, 'route', 'show', 'table', 'all'] },
      { name: `ip-rule${family}.json`, words: [`-${family}`, 'rule'] },
    ]),
    ...['addr', 'link', 'neigh'].map((what) => ({ name: `ip-${what}.json`, words: [what] })),
  ]
  for (const { name, words } of ipCommands) {
    const shown = await readProgramOutput('ip', '-j', ...words)
    if (shown.isKnown) contents.jsonFiles[name] = JSON.parse(shown.value.trim() || '[]')
    else missing.push(`${name}: ${shown.why}; ${shown.fix}`)
  }
  // Try `runProgram` first, because it picks an nft binary that can read this host's rules.
  // Listing a set of bans with all its elements can take longer than a program may run.
  const ruleset = await runProgram(['nft', 'list', 'ruleset']).then(knownFact, () =>
    readProgramOutput('nft', '--terse', 'list', 'ruleset'),
  )
  if (ruleset.isKnown) contents.textFiles['nft.txt'] = ruleset.value
  else missing.push(`nft.txt: ${ruleset.why}; ${ruleset.fix}`)
  if (facts.iptables.isKnown) {
    for (const { program, saveOutput: text } of facts.iptables.value) {
      contents.textFiles[`${program}-save.txt`] = text
    }
  } else missing.push(`iptables: ${facts.iptables.why}; ${facts.iptables.fix}`)
}

async function collectVersions(facts: DoctorFacts): Promise<object> {
  const output = await Promise.all(
    [['ip', '-V'] as const, ['nft', '-v'] as const, ['iptables', '-V'] as const].map(
      async ([program, flag]) => {
        const answer = await readProgramOutput(program, flag)
        return [program, answer.isKnown ? answer.value.trim() : answer.why] as const
      },
    ),
  )
  return {
    starling: facts.ownSoftware,
    agent: facts.agent?.status.software ?? '',
    node: process.version,
    architecture: process.arch,
    kernel: release(),
    ...Object.fromEntries(output),
  }
}
