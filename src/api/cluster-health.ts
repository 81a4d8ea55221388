/** Asks all nodes for their health, and lists them, worst first. */

import type { NodeHealth, ReasonForMissingHealthReport } from '../core/vocabulary/health.ts'
import type { ConvergenceStatus } from '../core/vocabulary/view.ts'
import type { AgentControl } from '../ports/agent-control.ts'
import type { ClusterHealthResponse, HostHealthInfo } from '../wire/proto/starling.ts'
import { unwrapCommandResult } from './grpc-handlers.ts'

const statesWorstFirst = ['unknown', 'not-converged', 'problems', 'ok']

export async function queryClusterHealth(
  agentControl: AgentControl,
): Promise<ClusterHealthResponse> {
  const { health = [], ageMs = 0 } = unwrapCommandResult(
    await agentControl.command({ type: 'survey' }),
  )
  return toClusterHealthResponse(health, ageMs)
}

export function toClusterHealthResponse(
  health: readonly NodeHealth[],
  ageMs = 0,
): ClusterHealthResponse {
  const byName = new Intl.Collator('en', { numeric: true }).compare
  const hasError = ({ problems }: HostHealthInfo) => problems.some(({ level }) => level === 'error')
  const hosts = health
    .map(toHostHealthInfo)
    .sort(
      (a, b) =>
        statesWorstFirst.indexOf(a.state) - statesWorstFirst.indexOf(b.state) ||
        Number(hasError(b)) - Number(hasError(a)) ||
        byName(a.name, b.name),
    )
  return { well: hosts.every(({ state }) => state === 'ok'), hosts, ageMs }
}

function toHostHealthInfo({ report, ...host }: NodeHealth): HostHealthInfo {
  if (typeof report === 'string')
    return {
      ...host,
      state: 'unknown',
      reason: missingReportReasons[report],
      problems: [],
      problemCount: 0,
    }
  const { convergence, problemCount } = report
  const problems = report.problems.map(({ fix, ...problem }) => ({
    ...problem,
    mend: fix,
    cause: 0,
  }))
  const rest = { ...host, problems, problemCount }
  if (!convergence.converged)
    return { ...rest, state: 'not-converged', reason: whyNotConverged(convergence) }
  return { ...rest, state: problemCount > 0 ? 'problems' : 'ok', reason: '' }
}

const missingReportReasons: Readonly<Record<ReasonForMissingHealthReport, string>> = {
  'agent-down': 'its agent does not answer',
  'host-down': 'the host does not answer',
  displaced: 'another node has its address',
  'no-answer': 'it did not answer in time',
}

function whyNotConverged({ claimed, digestsEqual, kernelEqual }: ConvergenceStatus): string {
  if (!claimed) return 'it has no confirmed subnet, or waits for a first peer'
  if (!kernelEqual) return 'some of its routes or rules are missing or do not work'
  return digestsEqual ? 'it is testing its paths' : 'its records differ from those of a peer'
}
