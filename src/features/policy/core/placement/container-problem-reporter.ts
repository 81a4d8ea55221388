/** Reports containers whose traffic is dropped because of a fault, such as an invalid label or a missing lease. */

import type { AgentContext } from '../../../../core/step/agent-context.ts'
import type { Millis } from '../../../../core/step/rng.ts'
import type { Timer } from '../../../../core/step/timer.ts'
import type { LocalContainer } from '../rules/rule-inputs.ts'
import type { BridgePortMatcher } from './bridge-port-matcher.ts'
import type { ObservedBridgePort } from './bridge-ports.ts'

/**
 * How long to wait for a container's name and labels before reporting them as missing. Docker supplies them only once
 * the container has started.
 */
const missingDescriptionGraceMs = 10_000
/**
 * How long a bridge port may lack a lease before it is reported. A stopped container's port stays in our cache until
 * the next poll, so this must be longer than the polling interval.
 */
const missingLeaseGraceMs = 15_000

export class ContainerProblemReporter {
  readonly #context: AgentContext
  readonly #portMatcher: BridgePortMatcher
  readonly #recheck: Timer
  /** When each bridge port or address was first seen without a lease. */
  #unleasedSince = new Map<string, Millis>()

  /** `recheck` is a timer that causes `report` to be called again. */
  constructor(context: AgentContext, portMatcher: BridgePortMatcher, recheck: Timer) {
    this.#context = context
    this.#portMatcher = portMatcher
    this.#recheck = recheck
  }

  /**
   * Updates the reported problems. `isKnown` is true once the data behind the policy (projects or Kubernetes objects)
   * has loaded. `isEnforced` is true once the kernel has the rules.
   */
  report({ isKnown, isEnforced }: Record<'isKnown' | 'isEnforced', boolean>): void {
    const portMatcher = this.#portMatcher
    const containers = isKnown ? [...portMatcher.unsettled] : []
    const wrong = containers
      .filter(({ mistake }) => mistake)
      .map(
        ({ name: container, mistake = '' }) =>
          ({ code: 'label-wrong', container, mistake }) as const,
      )
    const fromImages = containers.filter(({ ignored = [] }) => ignored.length > 0)
    const labels = [...new Set(fromImages.flatMap(({ ignored = [] }) => ignored))].sort()
    const undescribed = this.#findMissingMetadata(containers)
    const unleased = this.#findUnleasedPorts(isEnforced ? portMatcher.otherPorts : [])
    const changed = containers
      .filter((container) => isEnforced && portMatcher.hasMacChanged(container))
      .map(({ name }) => name)
    this.#context.reportProblems(
      'policy/containers',
      ...wrong,
      labels.length > 0 && {
        code: 'image-label-ignored',
        containers: fromImages.map(({ name }) => name),
        labels,
      },
      undescribed.length > 0 && { code: 'container-unknown', containers: undescribed },
      unleased.length > 0 && { code: 'container-cut-off', why: 'no-lease', names: unleased },
      changed.length > 0 && { code: 'container-cut-off', why: 'other-mac', names: changed },
    )
  }

  #findMissingMetadata(containers: readonly LocalContainer[]): string[] {
    const { now, wallMs, startedAt } = this.#context
    const unknown = containers.filter(
      ({ identity, port, ingress }) => identity === undefined && port && ingress.rules,
    )
    return unknown.flatMap(({ name, leases }) => {
      const since = Math.max(startedAt, now - (wallMs - leases[0].sinceMs))
      return this.#checkDeadline(since + missingDescriptionGraceMs) ? name : []
    })
  }

  #findUnleasedPorts(ports: readonly ObservedBridgePort[]): string[] {
    const isGranted = (text: string) => this.#portMatcher.containerAt(text) !== undefined
    const names = ports.flatMap(({ name, isVeth, addresses = [] }) =>
      isVeth
        ? name
        : addresses.flatMap((text) => (isGranted(text) ? [] : `${text} behind ${name}`)),
    )
    this.#unleasedSince = new Map(
      names.map((name) => [name, this.#unleasedSince.get(name) ?? this.#context.now]),
    )
    return [...this.#unleasedSince].flatMap(([name, since]) =>
      this.#checkDeadline(since + missingLeaseGraceMs) ? name : [],
    )
  }

  #checkDeadline(dueAt: Millis): boolean {
    // Treat a deadline up to 1 ms ahead as passed, because lease timestamps are rounded.
    const hasPassed = dueAt <= this.#context.now + 1
    if (!hasPassed) this.#recheck.dueBy(dueAt)
    return hasPassed
  }
}
