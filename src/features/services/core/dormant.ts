/**
 * A placeholder that loads the services feature only once a service exists, so that clusters without services do not
 * load its code.
 */

import type { ContainerLeases } from '../../../core/addresses/lease.ts'
import type { FeatureEvent } from '../../../core/event.ts'
import type { Base, FeaturePart, FeaturePartFactory } from '../../../core/feature-part.ts'
import { nftTableResource } from '../../../core/host/firewall.ts'
import { findListVersionHeader } from '../../../core/lists/replicas.ts'
import { readListFromLegacyField, recordUnlessTombstone } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { AgentContext } from '../../../core/step/context.ts'
import { diffByIdentity } from '../../../core/step/difference.ts'
import { mayBeServiceBackend } from '../../offers.ts'
import { servicesListDefinition } from './list.ts'
import { lanAddressTable, servicesTable } from './table.ts'

declare module '../../../core/event.ts' {
  interface FeatureEvents {
    dormant: { readonly type: 'services-loaded'; readonly createFeatureCore: FeaturePartFactory }
  }
}

declare module '../../../core/effect.ts' {
  interface FeatureEffects {
    /**
     * Asks the agent to import the services feature's code. The agent emits `services-loaded` when the import is done.
     */
    dormant: { readonly type: 'load-services' }
  }
}

declare module '../../../core/view.ts' {
  interface AgentView {
    /** True once the agent has learned of at least one service, and so needs to load the services feature. */
    readonly needsServices?: () => boolean
  }
}

export const createFeatureCore: FeaturePartFactory = (context, base) => new Dormant(context, base)

class Dormant implements FeaturePart {
  readonly view: FeaturePart['view']
  readonly #context: AgentContext
  readonly #base: Base
  #part: FeaturePart | undefined
  #isNeeded = false
  #checked: readonly ContainerLeases[] = []

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    const loaded = () => this.#part?.view.services
    this.view = {
      needsServices: () => this.#isNeeded,
      translationOf: (address) => this.#part?.view.translationOf?.(address),
      localServices: () => this.#part?.view.localServices?.(),
      services: {
        get revision() {
          return loaded()?.revision ?? 0
        },
        get size() {
          return loaded()?.size ?? 0
        },
        addressesOf: (name) => loaded()?.addressesOf(name) ?? [],
        answerFor: (name, turn) => loaded()?.answerFor(name, turn),
        nameOf: (address) => loaded()?.nameOf(address),
        all: () => loaded()?.all() ?? [],
      },
    }
    for (const table of [servicesTable, lanAddressTable])
      base.kernel.keepTable(
        nftTableResource(context, table, () => (this.#isNeeded ? 'undecided' : undefined)),
      )
    // Load the feature if this node published services before it restarted. Only the loaded feature can update or
    // withdraw them.
    if (base.lists.own(servicesListDefinition).current.size > 0) this.#need()
    this.flush()
  }

  get isPending(): boolean {
    return this.#part?.isPending ?? false
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'services-loaded')
      this.#part ??= event.createFeatureCore(this.#context, this.#base)
    else this.#part?.handle(event)
  }

  changed(change: RecordChange): void {
    const record = recordUnlessTombstone(change.after)
    if (
      findListVersionHeader(record, servicesListDefinition.name)?.root ||
      readListFromLegacyField(record, servicesListDefinition)
    )
      this.#need()
    this.#part?.changed(change)
  }

  touched(): void {
    this.#part?.touched()
  }

  pathsChanged(): void {
    this.#part?.pathsChanged?.()
  }

  conditionsChanged(): void {
    this.#part?.conditionsChanged?.()
  }

  flush(): void {
    const { ipam } = this.#base
    this.#part?.flush()
    if (this.#isNeeded) return
    const leases = diffByIdentity(this.#checked, ipam.containers).added.flat()
    this.#checked = ipam.containers
    if (leases.some(({ workload }) => mayBeServiceBackend(workload))) this.#need()
  }

  #need(): void {
    if (this.#isNeeded) return
    this.#isNeeded = true
    this.#base.kernel.holdReservedRoutes()
    this.#context.emitToFeatures({ type: 'load-services' })
    this.#context.note({ code: 'services-found' })
  }
}
