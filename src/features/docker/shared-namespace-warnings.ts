/**
 * Warns about starling labels on containers that share another container's network namespace. Such labels have no
 * effect, because the container has no address of its own.
 */

import type { Label } from '../../core/addresses/workload.ts'
import { isDeepEqual } from '../../core/step/equal.ts'
import type { ProblemReport } from '../../core/vocabulary/event.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'

interface ContainerSharingNamespace {
  readonly name: string
  readonly networkOwner: string
  readonly labels: readonly Label[]
}

export class SharedNamespaceWarnings {
  /** The running containers that use another container's network namespace, by container id. */
  readonly #sharingContainers = new Map<string, ContainerSharingNamespace>()
  readonly #labelsOf: (id: string) => readonly Label[] | undefined
  readonly #report: (reason: string | undefined) => void

  /**
   * `labelsOf` looks up a container's labels by its id. It returns undefined if the container is not on starling's
   * network.
   */
  constructor(
    reportProblem: (report: ProblemReport) => void,
    labelsOf: (id: string) => readonly Label[] | undefined,
  ) {
    this.#labelsOf = labelsOf
    this.#report = createProblemReporter(reportProblem, {
      code: 'label-on-shared-network',
      subject: 'Docker',
    })
  }

  set(id: string, sharer: ContainerSharingNamespace | undefined): void {
    if (sharer) this.#sharingContainers.set(id, sharer)
    else this.#sharingContainers.delete(id)
    this.updateReport()
  }

  keepOnly(ids: readonly string[]): void {
    for (const id of this.#sharingContainers.keys())
      if (!ids.includes(id)) this.#sharingContainers.delete(id)
    this.updateReport()
  }

  updateReport(): void {
    const names = [...this.#sharingContainers.values()].flatMap(
      ({ name, networkOwner, labels }) => {
        const ownerLabels = this.#labelsOf(networkOwner)
        const isAlsoOnOwner = (label: Label) =>
          ownerLabels?.some((each) => isDeepEqual(each, label))
        return ownerLabels && !labels.every(isAlsoOnOwner) ? name : []
      },
    )
    this.#report(names.length > 0 ? names.sort().join(' ') : undefined)
  }
}
