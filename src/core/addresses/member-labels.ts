/** The labels of *members*: containers that use the network of another one, and so share its address. */

import { isDeepEqual } from '../step/equal.ts'
import { createWorkload, type Label, type Workload } from './workload.ts'

export type MemberLabels = Pick<Workload, 'labels' | 'imageLabels'>

/** Only the owner's rules can protect a member, so a member's `starling.allow` counts for the owner. */
export function withMemberLabels(owner: Workload, members: readonly MemberLabels[]): Workload {
  const allowing = (origin: keyof MemberLabels): Label[] => {
    const labels = members.flatMap((member) => member[origin] ?? [])
    const added = labels.filter((label) => isAllow(label) && !hasLabel(owner, label))
    return [...new Set(added.map(([, value]) => value))].sort().map((value) => [allowKey, value])
  }
  // An image must never widen access, so its label only closes an owner that no other label does.
  const [inherited, another] = owner.imageLabels?.some(isAllow) ? [] : allowing('imageLabels')
  return createWorkload({
    ...owner,
    memberLabels: allowing('labels'),
    memberImageLabels: inherited && [another ? [allowKey, ''] : inherited],
  })
}

/** True if one of a member's `labels` has no effect. */
export const isAnyIgnored = (labels: readonly Label[], owner: Workload): boolean =>
  labels.some((label) => !isAllow(label) && !hasLabel(owner, label))

const allowKey = 'starling.allow'

const isAllow = ([key]: Label): boolean => key === allowKey

const hasLabel = ({ labels = [], imageLabels = [] }: Workload, label: Label): boolean =>
  [...labels, ...imageLabels].some((each) => isDeepEqual(each, label))
