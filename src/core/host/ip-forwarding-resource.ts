/** Keeps IP forwarding enabled. Changes no sysctls until the host has traffic to forward. */

import type { Family } from '../ip/address.ts'
import type {
  DesiredForwardingState,
  ResourceFailure,
  ResourceReconcileResult,
} from '../kernel/resources.ts'
import type { AgentContext } from '../step/agent-context.ts'
import { forwardingSysctls } from '../text/forwarding-sysctls.ts'
import type { Problem } from '../vocabulary/note.ts'
import type { KernelResource } from './reconciler.ts'

export class IpForwardingResource implements KernelResource<DesiredForwardingState> {
  readonly backoff = { minMs: 1_000, maxMs: 8_000 }
  /** The interfaces that routed traffic passes through. Undefined until this host has traffic to forward. */
  links: readonly string[] | undefined
  /** The address families for which the agent has had to switch on host-wide IP forwarding since it started. */
  switchedOn: readonly Family[] = []
  readonly #context: AgentContext
  #occurrence: 'first' | 'again' = 'first'

  constructor(context: AgentContext) {
    this.#context = context
  }

  desired(): DesiredForwardingState | 'undecided' {
    const families = this.#context.config.pools.map(({ prefix }) => prefix.family)
    // A node that has left or was purged forwards nothing, and may have switched forwarding off again.
    const isIdle = ['left', 'purged'].includes(this.#context.phase)
    return this.links && !isIdle ? { families, links: this.links } : 'undecided'
  }

  handleOutcome(
    { families }: DesiredForwardingState,
    { restored: settings = [], error }: ResourceReconcileResult,
  ): void {
    this.switchedOn = families.filter(
      (family) => this.switchedOn.includes(family) || settings.includes(forwardingSysctls[family]),
    )
    const how = this.#occurrence
    if (settings.length > 0) this.#context.note({ code: 'forwarding-restored', settings, how })
    if (!error) this.#occurrence = 'again'
  }

  problem({ error }: ResourceFailure): Problem {
    return { code: 'forwarding-off', error }
  }
}
