/**
 * Implements `starling status`, which shows on one screen whether the node is healthy, how to fix any problems, and
 * details of its state.
 */

import { formatCountedNoun } from '../core/text/format-list.ts'
import { encryptionStatusRows } from '../messages/status/encryption.ts'
import { formatDuration } from '../messages/status/format.ts'
import { unresponsiveNodeCounts } from '../messages/status/peer.ts'
import {
  isFault,
  type NestedProblem,
  nestProblemsUnderCauses,
} from '../messages/status/problems.ts'
import { formatRouteTarget } from '../messages/status/route.ts'
import { strangersStatusRows } from '../messages/status/strangers.ts'
import { summarizeStatus } from '../messages/status/summary.ts'
import type { ProblemInfo, StatusResponse } from '../wire/proto/starling.ts'
import { clusterStatusCommand } from './cluster-status.ts'
import {
  type CliFeatures,
  type FeatureCommands,
  loadContainerRuntimes,
  loadFeatureCommands,
} from './feature.ts'
import { colourize, formatLabelledRows, formatStatusSummary, wrapFix, wrapText } from './layout.ts'
import { formatFormerSubnetUsage, formatSubnetUsage } from './lease-text.ts'
import {
  type CommonOptions,
  exitCode,
  printResult,
  queryTimeoutMs,
  withAgentClient,
} from './session.ts'

export function formatStatus(
  status: StatusResponse,
  features: readonly FeatureCommands[],
): string[] {
  const reports = [...problemLines(status.problems), ...formatUnresolvedRoutes(status)]
  return [
    ...formatStatusSummary(summarizeStatus(status)),
    ...(reports.length > 0 ? ['', ...reports] : []),
    '',
    ...formatStatusDetails(status, features),
  ]
}

function formatUnresolvedRoutes({ openRoutes: open, routes }: StatusResponse): string[] {
  const lines = open.flatMap(({ prefix, wanted, kernel, path }) => {
    if (path?.state === 'silent') return []
    const [want, have] = [wanted, kernel?.target].map((target) =>
      target ? formatRouteTarget(target) : 'nothing',
    )
    const alien = kernel && !kernel.owned ? ' (not ours)' : ''
    return wrapText('  route    ', `${prefix}: wanted ${want}, the kernel has ${have}${alien}`)
  })
  const more = routes.wanted - routes.installed + routes.leftover - open.length
  if (lines.length > 0 && more > 0) lines.push(`  and ${more} more: starling routes shows all`)
  return lines
}

function problemLines(problems: readonly ProblemInfo[]): string[] {
  const shown = nestProblemsUnderCauses(problems, maxProblemsShown)
  const lines = shown.flatMap(problemText)
  const more = problems.length - shown.length
  if (more > 0) lines.push(`  and ${more} more: starling status --json shows all`)
  return lines
}

function problemText({ level, message, code, mend: fix, depth }: NestedProblem): string[] {
  const mark = level === 'error' ? 'error' : level === 'warn' ? 'warning' : 'note'
  const under = depth === 0 ? '' : `${'   '.repeat(depth - 1)}└─ `
  const colour = level === 'error' ? 'red' : 'yellow'
  // Append the problem's code, so that the user can run `starling help CODE` to learn how to find the cause.
  const lines = wrapText(`  ${colourize(colour, mark.padEnd(8))} ${under}`, `${message} [${code}]`)
  if (fix !== '' && depth === 0) lines.push(...wrapFix(`${' '.repeat(11)}-> `, fix))
  return lines
}

const maxProblemsShown = 8

function formatStatusDetails(
  status: StatusResponse,
  features: readonly FeatureCommands[],
): string[] {
  const others = status.nodes - 1
  const { routes } = status
  const missed = unresponsiveNodeCounts(status.missed).map(
    ([count, words]) => `, ${count} ${words}`,
  )
  const counts: readonly (readonly [number, string])[] = [
    [routes.wanted, 'wanted'],
    [routes.installed, 'in kernel'],
    [routes.missing, 'missing'],
    [routes.alien, 'blocked by aliens'],
    [routes.notOnLink, 'not on-link'],
    [routes.refused, 'refused'],
    [routes.failed, 'failed'],
    [routes.leftover, 'leftover'],
    [routes.shadowed, 'shadowed'],
    [routes.dead, 'dead'],
    [routes.wrapped, 'through a tunnel'],
  ]
  const subnets = status.claims.map(
    ({ prefix, state: claimState, gateway, pool }) =>
      `${prefix} ${claimState}, gateway ${gateway}${pool === '' ? '' : `, pool ${pool}`}`,
  )
  const rows: readonly (readonly [string, string])[] = [
    ['node', `${status.name}  ${status.node}`],
    [
      'cluster',
      `${status.cluster}, ${formatCountedNoun(others, 'other node')}, ${status.peersConnected} connected${missed.join('')}${formatPathCounts(status)}`,
    ],
    [
      'admission',
      `${admissionDescriptions.get(status.admission) ?? status.admission}${formatDiscoveryState(status)}`,
    ],
    ...encryptionStatusRows(status),
    ...(subnets.length > 0 ? subnets : ['none']).map((text) => ['subnet', text] as const),
    ...status.subnets.map((subnet) => ['addresses', formatSubnetUsage(subnet)] as const),
    ...status.kept.map((kept) => ['kept', formatFormerSubnetUsage(kept)] as const),
    ...features.flatMap(({ statusRows }) => statusRows?.(status) ?? []),
    ['announced', status.announced.join(', ')],
    [
      'next hop',
      `${status.nextHops.join(', ') || 'none'}${status.natAddress && `, behind NAT at ${status.natAddress}`}`,
    ],
    [
      'routes',
      counts
        .filter(([count, word]) => count > 0 || word === 'wanted' || word === 'in kernel')
        .map(([count, word]) => `${count} ${word}`)
        .join(', '),
    ],
    ...status.filteringRules.map(
      (rule) => ['firewall', `may drop containers' packets: ${rule}`] as const,
    ),
    ...strangersStatusRows(status),
    ['digest', status.digest],
    ['versions', formatVersionCounts(status)],
    ...status.inabilities.map(
      ({ message, mend: fix }) => ['limits', `${message} -> ${fix}`] as const,
    ),
    [
      'agent',
      `${status.software}, ${status.phase}, up ${formatDuration(status.uptimeMs)}, incarnation ${status.incarnation}`,
    ],
  ]
  return formatLabelledRows(rows)
}

/** Formats how many paths to other nodes are working, silent or untested. Empty if there are no paths. */
function formatPathCounts({ paths: { works, silent, untested } }: StatusResponse): string {
  const counts = Object.entries({ working: works, silent, untested }).filter(
    ([, count]) => count > 0,
  )
  const text = counts.map(([word, count]) => `${count} ${word}`).join(', ')
  return text && `; paths: ${text}`
}

/** Formats the state of peer discovery on the LAN. Empty if discovery is off. */
function formatDiscoveryState({ discovery }: StatusResponse): string {
  if (!discovery) return ''
  const { link, heard } = discovery
  return link === ''
    ? '; discovery waits for an interface'
    : `; discovery on ${link} hears ${formatCountedNoun(heard, 'agent')}`
}

const admissionDescriptions: ReadonlyMap<string, string> = new Map([
  ['open', 'open: whoever connects may join (docs/reference/admission.md)'],
  ['key', 'by the cluster key'],
  ['signed', "by the operator's certificates"],
])

/** Formats how many nodes run each starling version. Empty if all run the same one. */
const formatVersionCounts = ({ versions }: StatusResponse): string =>
  versions.length < 2
    ? ''
    : versions.map(({ software, nodes }) => `${software} on ${nodes}`).join(', ')

export interface StatusOptions extends CommonOptions {
  readonly wait?: true
  readonly cluster?: true
  /** The time limit for `--wait`, in seconds. */
  readonly timeout: number
}

export function statusCommand(options: StatusOptions): Promise<number> {
  if (options.cluster) return clusterStatusCommand(options)
  const { wait = false } = options
  const waitMs = wait ? Math.max(1, Math.round(options.timeout * 1_000)) : 0
  return withAgentClient(
    options,
    async (agent, leftMs) => {
      const timeoutMs = Math.max(1, Math.round(leftMs))
      const status = await agent.call('Status', { wait, timeoutMs }, timeoutMs + queryTimeoutMs)
      const problems = options.json ? [] : await annotateProblems(status.problems, options.features)
      const commands = await loadFeatureCommands(options.features)
      printResult(options, status, () => formatStatus({ ...status, problems }, commands).join('\n'))
      // With `--wait`, the exit code depends only on convergence. Without it, any fault also makes the command fail.
      const isHealthy = status.convergence.converged && (wait || !status.problems.some(isFault))
      return isHealthy ? exitCode.success : exitCode.failed
    },
    waitMs,
  )
}

async function annotateProblems(
  problems: readonly ProblemInfo[],
  features: CliFeatures,
): Promise<readonly ProblemInfo[]> {
  if (problems.length === 0) return problems
  let all = problems
  for (const { annotateProblem } of await loadContainerRuntimes(features))
    if (annotateProblem) all = await Promise.all(all.map(annotateProblem))
  return all
}
