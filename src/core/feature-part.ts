/** The part that a feature adds to the core. It follows the same rules as the base's parts. */

import type { Ipam } from './addresses/ipam.ts'
import type { Cluster } from './claims/cluster.ts'
import type { FeatureEvent } from './event.ts'
import type { HostKernel } from './host/kernel.ts'
import type { Lists } from './lists/lists.ts'
import type { LivenessJudge } from './liveness/liveness.ts'
import type { Problem } from './note.ts'
import type { Paths } from './paths/paths.ts'
import type { OwnRecord } from './records/own-record.ts'
import type { RecordChange } from './records/record-map.ts'
import type { StagedSettings } from './records/staged-settings.ts'
import type { Context } from './step/context.ts'
import type { AgentView } from './view.ts'

export type CreatePart = (context: Context, base: Base) => FeaturePart

/** Finds what is wrong because a feature is off. It runs only when somebody asks for the problems. */
export type OffCheck = (base: Base) => Problem[]

/** The parts of the base that a feature may use. */
export interface Base {
  readonly cluster: Cluster
  readonly liveness: LivenessJudge
  readonly ipam: Ipam
  readonly kernel: HostKernel
  readonly lists: Pick<Lists, 'own' | 'follow' | 'has' | 'isInSync' | 'stopDelayMsMax'>
  readonly own: OwnRecord
  readonly paths: Pick<Paths, 'get'>
  readonly staged: Pick<StagedSettings, 'add' | 'isWaiting'>
  /** The views of the features that are on. Complete once all parts have been created. */
  readonly offered: Partial<AgentView>
}

export interface FeaturePart {
  readonly view: Partial<AgentView>
  /** True while the agent has not converged, because the kernel still lacks something of the feature. */
  readonly isPending?: boolean
  /** Called with the events of all features. */
  handle(event: FeatureEvent): void
  changed(change: RecordChange): void
  /** Called when a subnet may have another holder, or a host has gone or returned. */
  touched(): void
  /** Called when a path to another host may have fallen silent, or works again. */
  pathsChanged?(): void
  /**
   * Called when this host's leases may have changed, its lists were cut, the cluster's lists have come in sync, or a
   * command begins to wait for the kernel.
   */
  flush(): void
}
