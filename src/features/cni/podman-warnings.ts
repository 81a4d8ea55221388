/** Reports podman containers whose labels have no effect. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Lease } from '../../core/addresses/lease.ts'
import { type Label, pickStarlingLabels } from '../../core/addresses/workload.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { PodmanReadFailure, readPodmanRows } from './podman-database.ts'
import { containerDetailsFromPodman } from './podman-labels.ts'
import { findPodmanGraphRoots } from './podman-storage.ts'

/** The agent must poll, because podman calls no network plugin for a container that shares another's namespace. */
const pollMs = 2_000

export function warnAboutPodmanLabels({
  agentControl,
  clock,
  reportProblem,
}: Pick<DaemonContext, 'agentControl' | 'clock' | 'reportProblem'>): ClosableListener {
  const reporterOf = (code: 'label-in-pod' | 'podman-database-missing') => {
    const report = createProblemReporter(reportProblem, { code, subject: 'podman' })
    return (names: readonly string[]) => report([...new Set(names)].sort().join(' ') || undefined)
  }
  const reportMembers = reporterOf('label-in-pod')
  const reportUnlisted = reporterOf('podman-database-missing')
  const { stop } = runRepeatedly(clock, async () => {
    const { ipam, isolate } = agentControl.view()
    const leases = ipam.leases()
    const unlisted = leases.flatMap(({ workload: { podman, name = '' } = {} }) =>
      podman === 'unlisted' ? name : [],
    )
    const matters = unlisted.length > 0 && (isolate === 'projects' || (await isDatabaseExpected()))
    reportUnlisted(matters ? unlisted : [])
    const members = await findMembersWithOwnLabels(
      leases.filter(({ workload }) => workload?.podman === 'listed'),
    )
    if (members) reportMembers(members)
    return pollMs
  })
  return { close: stop }
}

/**
 * False for two installations that work without labels: an agent in a container that sees nothing of podman, and a
 * podman that still uses BoltDB.
 */
const isDatabaseExpected = async (): Promise<boolean> =>
  existsSync('/etc/containers') &&
  !(await findPodmanGraphRoots().catch(() => [])).some((root) =>
    existsSync(join(root, 'libpod/bolt_state.db')),
  )

/**
 * Names the running containers that use the network of one of `leases`, and have a label that the network's owner
 * lacks. Resolves with undefined if the database cannot be read.
 */
async function findMembersWithOwnLabels(leases: readonly Lease[]): Promise<string[] | undefined> {
  const workloads = new Map(leases.map(({ attachment, workload }) => [attachment.id, workload]))
  const dependents = await readPodmanRows('runningDependents', [...workloads.keys()])
  if (dependents instanceof PodmanReadFailure) return undefined
  const members = [...dependents.values()]
    .map(({ name, netNsCtr, labels }) => ({
      name: String(name),
      owner: String(netNsCtr),
      labels: pickStarlingLabels(Object.entries(objectOrEmpty(labels))),
    }))
    .filter(({ owner, labels }) => workloads.has(owner) && labels.length > 0)
  const owners = await readPodmanRows(
    'config',
    members.map(({ owner }) => owner),
  )
  if (owners instanceof PodmanReadFailure) return undefined
  return members.flatMap(({ name, owner, labels }) => {
    const { workload } = containerDetailsFromPodman(
      owners.get(owner) ?? {},
      workloads.get(owner) ?? {},
    )
    const shared = [...(workload.labels ?? []), ...(workload.imageLabels ?? [])]
    const isShared = (label: Label) => shared.some((each) => isDeepEqual(each, label))
    return labels.every(isShared) ? [] : name
  })
}
