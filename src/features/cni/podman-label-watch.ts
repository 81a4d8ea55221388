/** Follows the labels of podman's containers that call no plugin, and reports the labels that have no effect. */

import { isAnyIgnored, withMemberLabels } from '../../core/addresses/member-labels.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import type { ClosableListener } from '../../ports/listener.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import {
  followPodmanDatabase,
  isPodmanDatabaseExpected,
  PodmanReadFailure,
} from './podman-database.ts'
import { type PodmanMember, readPodmanMembers } from './podman-labels.ts'

/** A new member of a running pod is open until the next poll, and podman takes about as long to start it. */
const pollMs = { withContainers: 200, otherwise: 2_000 }

export function watchPodmanLabels({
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
  const leasesThatAre = (state: 'listed' | 'unlisted') =>
    agentControl
      .view()
      .ipam.leases()
      .filter(({ workload }) => workload?.podman === state)
  let known:
    | {
        owners: string
        versionNow(): string
        version: string
        members: Map<string, PodmanMember[]>
      }
    | undefined
  const readMembers = async (ids: readonly string[]) => {
    const owners = ids.join()
    if (known?.owners === owners && known.version === known.versionNow()) return known.members
    const versionNow = ids.length > 0 ? await followPodmanDatabase() : () => ''
    const version = versionNow()
    const members = await readPodmanMembers(ids)
    if (members instanceof PodmanReadFailure) return undefined
    known = { owners, versionNow, version, members }
    return members
  }
  const followMembers = async (owners: readonly string[]): Promise<void> => {
    const members = await readMembers(owners)
    if (!members) return
    const asked = new Set(owners)
    const ignored: string[] = []
    const commands = leasesThatAre('listed').flatMap(
      ({ attachment, address, workload: owner = {} }) => {
        const own = members.get(attachment.id) ?? []
        if (
          !asked.has(attachment.id) ||
          (own.length === 0 && !owner.memberLabels && !owner.memberImageLabels)
        )
          return []
        for (const { name, labels = [], imageLabels = [] } of own)
          if (isAnyIgnored([...labels, ...imageLabels], owner)) ignored.push(name)
        const workload = withMemberLabels(owner, own)
        return isDeepEqual(workload, owner) ? [] : { attachment, address, details: { workload } }
      },
    )
    reportMembers(ignored)
    await Promise.all(commands.map((each) => agentControl.command({ type: 'describe', ...each })))
  }
  const { stop } = runRepeatedly(clock, async () => {
    const { isolate } = agentControl.view()
    const unlisted = leasesThatAre('unlisted').map(({ workload }) => workload?.name ?? '')
    const matters =
      unlisted.length > 0 && (isolate === 'projects' || (await isPodmanDatabaseExpected()))
    reportUnlisted(matters ? unlisted : [])
    const owners = leasesThatAre('listed').map(({ attachment }) => attachment.id)
    await followMembers(owners)
    return isolate && owners.length > 0 ? pollMs.withContainers : pollMs.otherwise
  })
  return { close: stop }
}
