/**
 * Decides whether network policy is ready for a container to start, after the container has been given its addresses.
 */

import type { Lease } from '../../../core/addresses/lease.ts'
import { diffByIdentity } from '../../../core/step/diff-by-identity.ts'
import { formatEnforcementObstacle } from './obstacles.ts'
import type { PolicyView } from './policy-view.ts'
import type { LocalContainer } from './rules/rule-inputs.ts'

export interface ContainerStartDecision {
  /** False if the caller should keep waiting, because the container's rules may not be ready yet. */
  readonly isFinal: boolean
  /** Why the container must not start. Absent if it may start. */
  readonly refusal?: string
}

/**
 * Decides whether a lease's container may start. `conntrackError` is set if we failed to remove the conntrack entries
 * left by the previous user of the address.
 */
export function decideContainerStart(
  policy: PolicyView,
  lease: Lease,
  conntrackError: string | undefined,
): ContainerStartDecision {
  const { containers, containersInKernel, obstacle, source } = policy
  if (policy.isIdle) return { isFinal: true }
  const hasLease = ({ leases }: LocalContainer): boolean =>
    leases.some(
      ({ address, sinceMs }) => address.text === lease.address.text && sinceMs === lease.sinceMs,
    )
  const atAddress = policy.containerAt(lease.address.text)
  const wanted = atAddress && hasLease(atAddress) ? atAddress : undefined
  const unwritten = diffByIdentity(containersInKernel ?? [], containers)
  const inKernel =
    wanted && !unwritten.added.includes(wanted) ? wanted : unwritten.removed.find(hasLease)
  const isUnrestricted = wanted !== undefined && !wanted.ingress.rules && !wanted.egress.rules
  if (obstacle && !isUnrestricted) {
    const cause = formatEnforcementObstacle(obstacle.why, obstacle.error)
    const refusal = `this host cannot isolate the container, because ${cause}: starling status says what to do`
    // Refuse to start the container. The refusal is not final while a Pod's metadata (`identity`) is missing, because
    // the metadata may show that the Pod needs no isolation.
    return { isFinal: wanted?.identity !== undefined || lease.attachment.door !== 'cni', refusal }
  }
  if (conntrackError && !isUnrestricted)
    return provisionalRefusal(
      `network policy cannot end the old connections of this address (${conntrackError}): run modprobe nf_conntrack_netlink`,
    )
  if (obstacle && !containersInKernel) return { isFinal: true }
  if (!containersInKernel) {
    const cause = source.isKnown ? 'try again' : "the agent still waits for Kubernetes' API server"
    return provisionalRefusal(`the rules of network policy are not written yet: ${cause}`)
  }
  // Let a Docker (non-CNI) container start before its bridge port and metadata are known, because Docker provides both
  // only after we have answered. In the meantime, the container can only make outbound connections.
  if (lease.attachment.door !== 'cni') return { isFinal: inKernel !== undefined }
  if (wanted?.identity === undefined)
    return provisionalRefusal(
      `network policy cannot place the container: ${wanted?.ingress.reason ?? 'its lease is gone'}`,
    )
  const hasPort = wanted.leases.some(({ port }) => port)
  if (lease.mac !== '' && !hasPort)
    return provisionalRefusal(
      "network policy finds the container on no port of starling's bridge: use the network of starling cni install",
    )
  const isWritten = inKernel?.identity !== undefined && inKernel.port?.name === wanted.port?.name
  return { isFinal: isWritten }
}

const provisionalRefusal = (refusal: string): ContainerStartDecision => ({
  isFinal: false,
  refusal,
})
