/** Knows the containers that use another one's network namespace, and reports those whose labels have no effect. */

import { isAnyIgnored, type MemberLabels } from '../../core/addresses/member-labels.ts'
import type { Workload } from '../../core/addresses/workload.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'

interface Member extends MemberLabels {
  readonly name: string
  readonly networkOwner: string
}

export class NetworkMembers {
  /** By container id. A stopped member stays, so that its owner is already closed when it starts again. */
  readonly #members = new Map<string, Member>()
  readonly #workloadOf: (id: string) => Workload | undefined
  readonly #report: (reason: string | undefined) => void

  /** `workloadOf` returns undefined for a container that is not on starling's network. */
  constructor(
    reportProblem: (report: ProblemReport) => void,
    workloadOf: (id: string) => Workload | undefined,
  ) {
    this.#workloadOf = workloadOf
    this.#report = createProblemReporter(reportProblem, {
      code: 'label-on-shared-network',
      subject: 'Docker',
    })
  }

  of(owner: string): MemberLabels[] {
    return [...this.#members.values()].filter(
      ({ networkOwner }) => this.ownerOf(networkOwner) === owner,
    )
  }

  /** Follows a member, which may use the network of another member, to the container that has the address. */
  ownerOf(id: string): string {
    const next = this.#members.get(id)?.networkOwner
    return next === undefined ? id : this.ownerOf(next)
  }

  set(id: string, member: Member): void {
    this.#members.set(id, member)
    this.updateReport()
  }

  /** Returns the id of the member's owner. */
  delete(id: string): string | undefined {
    const owner = this.ownerOf(id)
    if (!this.#members.delete(id)) return undefined
    this.updateReport()
    return owner
  }

  keepOnly(ids: readonly string[]): void {
    for (const id of this.#members.keys()) if (!ids.includes(id)) this.#members.delete(id)
    this.updateReport()
  }

  updateReport(): void {
    const names = [...this.#members.values()].flatMap(({ name, networkOwner, labels = [] }) => {
      const owner = this.#workloadOf(this.ownerOf(networkOwner))
      return owner && isAnyIgnored(labels, owner) ? name : []
    })
    this.#report(names.length > 0 ? names.sort().join(' ') : undefined)
  }
}
