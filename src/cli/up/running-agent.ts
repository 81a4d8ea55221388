/** Verifies the outcome of `starling up`: that the agent runs with the planned settings, and that its network works. */

import { setTimeout as sleep } from 'node:timers/promises'
import { ApiError, withApiClient } from '../../api/client.ts'
import { stringifySetting } from '../../config/config.ts'
import { formatCountedNoun, formatShortList } from '../../core/text/format-list.ts'
import type { ProblemCode } from '../../core/vocabulary/note.ts'
import { isFault } from '../../messages/status/problems.ts'
import { summarizeStatus } from '../../messages/status/summary.ts'
import { clusterKeyFromHex } from '../../wire/cluster-key.ts'
import type { PeerInfo, SettingInfo, StatusResponse } from '../../wire/proto/starling.ts'
import { type CliFeatures, loadFeatureProtos } from '../feature.ts'
import { shellOf } from '../find-service.ts'
import type { Service } from '../service.ts'
import { CommandError, fetchStatus, queryTimeoutMs } from '../session.ts'
import type { StepReporter } from '../step-reporter.ts'
import type { UpCommandPlan } from './plan.ts'

/**
 * Returns true if the agent is running with the planned settings, and false if it is not running. Throws if its
 * settings differ.
 */
export async function isRunningWithPlannedSettings(
  { schema, config, settings, filesToCreate }: UpCommandPlan,
  service: Service | undefined,
): Promise<boolean> {
  const answer = await withApiClient(config.socket, (agent) =>
    agent.call('Settings', {}, queryTimeoutMs),
  )
  if (answer instanceof ApiError) {
    if (answer.isAgentNotRunning) return false
    throw new CommandError(answer.code, answer.message)
  }
  if (filesToCreate.size > 0)
    throw new CommandError(
      'already-running',
      'an agent runs with settings of its own (starling config): stop it first; its routes stay',
    )
  const differing = listDifferingKeys({ schema, settings }, answer.settings)
  if (differing.length === 0) return true
  const keys = formatShortList(differing)
  throw new CommandError(
    'already-running',
    `the running agent differs from its settings in ${keys}: ${shellOf(service).restart}`,
  )
}

export function listDifferingKeys(
  { schema, settings }: Pick<UpCommandPlan, 'schema' | 'settings'>,
  agentSettings: readonly SettingInfo[],
): string[] {
  const running = new Map(agentSettings.map(({ key, values }) => [key, values.join()]))
  return settings
    .map(stringifySetting)
    .filter(
      ({ key }) =>
        key === 'port' ||
        key === 'dockerPlugin' ||
        (key !== 'name' && schema.fieldOf(key).group !== 'Process'),
    )
    .filter(({ key, values }) => running.has(key) && running.get(key) !== values.join())
    .map(({ key }) => key)
}

export const hasDifferentClusterKey = (
  { config: { clusterKey } }: UpCommandPlan,
  { keyIds }: StatusResponse,
): boolean => clusterKey !== undefined && keyIds[0] !== clusterKeyFromHex(clusterKey).id

export interface PollingContext {
  readonly features: CliFeatures
  /** The command that shows the agent's log. */
  readonly logCommand: string
  readonly hasFailed?: (() => Promise<boolean>) | undefined
}

/**
 * Polls the agent's status and returns the last one. Polling stops when the network is up, the timeout expires, or a
 * problem makes further waiting pointless. Throws if the agent is still unreachable at the timeout, or when `hasFailed`
 * returns true.
 */
export const pollStatusUntilNetworkIsUp = pollStatusUntil(
  (status) => isNetworkUp(status) || hasClusterWideEncryptionMismatch(status),
)

export const waitUntilAgentAnswers = pollStatusUntil(() => true)

function pollStatusUntil(isDone: (status: StatusResponse) => boolean) {
  return async (
    socket: string,
    timeoutMs: number,
    { features, logCommand, hasFailed }: PollingContext,
  ): Promise<StatusResponse> => {
    const protos = await loadFeatureProtos(features)
    const until = performance.now() + timeoutMs
    for (; ; await sleep(50)) {
      const status = await withApiClient(socket, fetchStatus, protos)
      const hasTimedOut = performance.now() >= until
      if (!(status instanceof ApiError) && (hasTimedOut || isDone(status))) return status
      if (hasTimedOut || (status instanceof ApiError && (await hasFailed?.())))
        throw new CommandError('service-failed', `the agent does not answer: see ${logCommand}`)
    }
  }
}

export async function fetchNodes(socket: string): Promise<readonly PeerInfo[]> {
  const answer = await withApiClient(socket, (agent) => agent.call('Peers', {}, queryTimeoutMs))
  if (answer instanceof ApiError) throw new CommandError(answer.code, answer.message)
  return answer.peers
}

/** Problems that do not prevent convergence, but leave the host's containers without connectivity. */
const connectivityProblemCodes: ReadonlySet<string> = new Set<ProblemCode | 'policy-unenforced'>([
  'joined-alone',
  'forward-dropped',
  'docker-drops-routed',
  'forwarding-off',
  'firewall-failed',
  'bridge-failed',
  'encryption-failed',
  'policy-unenforced',
])

export function isNetworkUp({
  convergence,
  problems,
  nodes,
  paths,
  routes,
}: StatusResponse): boolean {
  // The first host gets its networks even behind a closed firewall, whose commands the operator can run later.
  const blockers = problems.filter(
    ({ code }) => connectivityProblemCodes.has(code) && (nodes > 1 || code !== 'forward-dropped'),
  )
  // Other paths may be silent. Their routes are not in use, which keeps the node from converging.
  const isOnePathEnough =
    convergence.claimed &&
    convergence.digestsEqual &&
    convergence.pathsTested &&
    paths.works > 0 &&
    paths.silent > 0 &&
    routes.missing + routes.alien + routes.failed === 0
  if (!(convergence.converged || isOnePathEnough) || blockers.length > 0) return false
  // With no routes installed, containers on other hosts are unreachable, so only a single-node cluster counts as up.
  if (routes.installed === 0) return nodes === 1
  // The network counts as up if the path to at least one other node works. A host without a gateway answers no
  // probes, so an untested path is accepted too, provided that the status lists no problems.
  return paths.works > 0 || (paths.untested > 0 && !problems.some(isFault))
}

/** True if this host's `encrypt` setting is incompatible with every other host's. */
export function hasClusterWideEncryptionMismatch({ problems, nodes }: StatusResponse): boolean {
  const code: ProblemCode = 'encryption-refused'
  return nodes > 1 && problems.filter((problem) => problem.code === code).length >= nodes - 1
}

export function printNetworkStatus(status: StatusResponse, steps: StepReporter): void {
  steps.print(
    'network',
    isNetworkUp(status) ? formatConnectivitySummary(status) : summarizeStatus(status).text,
  )
  const isPrinted = (fix: string) => fix.split('; ').every((part) => steps.commands.includes(part))
  // The agent takes a moment to notice that this command has prepared the next boot.
  const hasPreparedBoot = steps.reported.some(({ subject }) => subject === 'kernel')
  const problems = status.problems
    .filter(isFault)
    .filter(({ code }) => !(hasPreparedBoot && code === 'lost-at-boot'))
  for (const { message, code, mend: fix } of problems.slice(0, problemsShownMax))
    steps.print(
      'warning',
      `${message} [${code}] -> ${isPrinted(fix) ? 'run the commands above' : fix}`,
    )
  const more = problems.length - problemsShownMax
  if (more > 0) steps.print('warning', `and ${more} more: starling status shows them`)
}

const problemsShownMax = 3

function formatConnectivitySummary({ name, claims, nodes, paths }: StatusResponse): string {
  const all = formatCountedNoun(paths.works + paths.silent + paths.untested, 'path')
  const reach =
    nodes === 1 ? 'it is the only host so far' : `${paths.works} of ${all} passed the test`
  return `${name} has ${claims.map(({ prefix }) => prefix).join(' and ')}; ${reach}`
}
