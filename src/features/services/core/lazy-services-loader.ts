/**
 * A placeholder that loads the services feature only once a service exists, so that clusters without services do not
 * load its code.
 */

import type {
  Base,
  FeatureStateMachine,
  FeatureStateMachineFactory,
} from '../../../core/agent/feature-state-machine.ts'
import { nftTableResource } from '../../../core/host/firewall-resource.ts'
import type { Prefix } from '../../../core/ip/prefix.ts'
import { findContainerListHeader, recordUnlessTombstone } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { AgentContext } from '../../../core/step/agent-context.ts'
import type { FeatureEvent } from '../../../core/vocabulary/event.ts'
import { mayBeServiceBackend } from '../../offers.ts'
import { servicesListName } from './list.ts'
import { lanAddressTable, servicesTable } from './table.ts'

declare module '../../../core/vocabulary/event.ts' {
  interface FeatureEvents {
    dormant: {
      readonly type: 'services-loaded'
      readonly createStateMachine: FeatureStateMachineFactory
    }
  }
}

declare module '../../../core/vocabulary/effect.ts' {
  interface FeatureEffects {
    /**
     * Asks the agent to import the services feature's code. The agent emits `services-loaded` when the import is done.
     */
    dormant: { readonly type: 'load-services' }
  }
}

declare module '../../../core/vocabulary/view.ts' {
  interface AgentView {
    /** True once the agent has learned of at least one service, and so needs to load the services feature. */
    readonly needsServices?: () => boolean
  }
}

export const createStateMachine: FeatureStateMachineFactory = (context, base) =>
  new LazyServicesLoader(context, base)

class LazyServicesLoader implements FeatureStateMachine {
  readonly view: FeatureStateMachine['view']
  readonly #context: AgentContext
  readonly #base: Base
  #loadedFeature: FeatureStateMachine | undefined
  #isNeeded = false

  constructor(context: AgentContext, base: Base) {
    this.#context = context
    this.#base = base
    const loaded = () => this.#loadedFeature?.view.services
    this.view = {
      needsServices: () => this.#isNeeded,
      translationOf: (address) => this.#loadedFeature?.view.translationOf?.(address),
      localServices: () => this.#loadedFeature?.view.localServices?.(),
      services: {
        get revision() {
          return loaded()?.revision ?? 0
        },
        get size() {
          return loaded()?.size ?? 0
        },
        addressesOf: (name) => loaded()?.addressesOf(name) ?? [],
        dnsEntries: () => (this.#isNeeded ? loaded()?.dnsEntries() : []),
        all: () => loaded()?.all() ?? [],
      },
    }
    for (const table of [servicesTable, lanAddressTable])
      base.kernel.maintainTable(
        nftTableResource(context, table, () => (this.#isNeeded ? 'undecided' : undefined)),
      )
    // Load the feature if this node published services before it restarted. Only the loaded feature can update or
    // withdraw them.
    if (base.lists.openOwnList(servicesListName).current.size > 0) this.#requestLoad()
    base.ipam.watchContainers(({ after }) => {
      if (after?.some(({ workload }) => mayBeServiceBackend(workload))) this.#requestLoad()
    })
  }

  get isPending(): boolean {
    return this.#loadedFeature?.isPending ?? false
  }

  handle(event: FeatureEvent): void {
    if (event.type === 'services-loaded')
      this.#loadedFeature ??= event.createStateMachine(this.#context, this.#base)
    else this.#loadedFeature?.handle(event)
  }

  handleRecordChange(change: RecordChange): void {
    const record = recordUnlessTombstone(change.after)
    if (findContainerListHeader(record, servicesListName)?.root) this.#requestLoad()
    this.#loadedFeature?.handleRecordChange(change)
  }

  handleTopologyChange(prefixes: readonly Prefix[]): void {
    this.#loadedFeature?.handleTopologyChange(prefixes)
  }

  handlePathChange(): void {
    this.#loadedFeature?.handlePathChange?.()
  }

  handleConditionsChange(): void {
    this.#loadedFeature?.handleConditionsChange?.()
  }

  flush(): void {
    this.#loadedFeature?.flush()
  }

  #requestLoad(): void {
    if (this.#isNeeded) return
    this.#isNeeded = true
    this.#base.kernel.retainReservedRoutes()
    this.#context.emitToFeatures({ type: 'load-services' })
    this.#context.note({ code: 'services-found' })
  }
}
