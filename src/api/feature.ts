/** The slice of a feature that the operator's API needs. */

import type { AgentView } from '../core/view.ts'
import type { Offers } from '../ports/offers.ts'
import type { Operator } from '../ports/operator.ts'
import type { Calls, StatusResponse } from '../wire/proto/starling.ts'
import type { Handlers } from './answer.ts'
import type { ProtoPart } from './service.ts'

export interface FeatureApi {
  /** Its part of starling.proto: calls, messages and fields of the status. */
  readonly proto: ProtoPart
  calls(agent: { readonly operator: Operator; readonly offers: Offers }): Partial<Handlers<Calls>>
  /** The calls that the read-only socket refuses. */
  readonly changing?: readonly (keyof Calls)[]
  status(view: AgentView): Partial<StatusResponse>
}
