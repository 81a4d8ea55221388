/** Extracts a container's name and labels from a CNI call. Each runtime passes them differently. */

import {
  containerDnsNames,
  type DnsNames,
  nomadJobDnsNames,
} from '../../../core/addresses/naming.ts'
import {
  createWorkload,
  hostnameAddedByRuntime,
  nomadWorkload,
  parseComposeName,
  pickStarlingLabels,
  userDefinedAliases,
  type Workload,
} from '../../../core/addresses/workload.ts'
import { asStrings, type JsonObject, objectOrEmpty } from '../../../wire/files/foreign-json.ts'
import type { CniArguments } from './requested.ts'

export interface ContainerDescription {
  readonly workload: Workload
  readonly naming: DnsNames | undefined
  /** True if the call comes from starling's netavark plugin. */
  readonly isPodman: boolean
}

/**
 * Extracts a container's name and labels. Nomad passes labels in CNI_ARGS, and the netavark plugin passes them as
 * network and container options.
 */
export function parseContainerDescription(
  given: CniArguments,
  json: JsonObject,
  id: string,
): ContainerDescription {
  const ofPodman = objectOrEmpty(objectOrEmpty(json.args).starling)
  const options = Object.entries({
    ...objectOrEmpty(ofPodman.labels),
    ...objectOrEmpty(ofPodman.options),
  })
  const labels = pickStarlingLabels([...given, ...options])
  const isPodman = typeof ofPodman.name === 'string'
  const job = isPodman ? undefined : jobIn(given)
  const workload = createWorkload({
    ...(job ?? containerIn(given, ofPodman, id)),
    labels,
    podUid: given.get('K8S_POD_UID'),
  })
  return { workload, naming: (job ? nomadJobDnsNames : containerDnsNames)(workload), isPodman }
}

/**
 * Extracts the container's Nomad job, if any. The job id is used as the container's project. (Network policy isolates
 * projects from each other.)
 *
 * Nomad does not pass a job id that contains a semicolon. In that case the allocation id is used, so that the
 * container is still isolated.
 */
function jobIn(given: CniArguments): Workload | undefined {
  const job = given.get('NOMAD_JOB_ID') || given.get('NOMAD_ALLOC_ID')
  const namespace = given.get('NOMAD_NAMESPACE') ?? 'default'
  return job
    ? nomadWorkload({ namespace, job, group: given.get('NOMAD_GROUP_NAME') ?? '' })
    : undefined
}

function containerIn(given: CniArguments, ofPodman: JsonObject, id: string): Workload {
  const { name } = ofPodman
  if (typeof name === 'string') {
    const aliases = asStrings(ofPodman.aliases) ?? []
    const place = parseComposeName(name, aliases)
    return createWorkload({
      name,
      ...place,
      aliases: userDefinedAliases(aliases, { id, name, ...place }),
      hostname: hostnameAddedByRuntime(aliases, id),
    })
  }
  // podman's CNI backend passes the container's name as K8S_POD_NAME. Real Pods get no name here, because Kubernetes
  // has its own DNS.
  const pod = given.get('K8S_POD_NAME') ?? ''
  const isPodman = (given.get('K8S_POD_NAMESPACE') ?? pod) === pod && !given.has('K8S_POD_UID')
  return { name: given.get('NERDCTL_CNI_DHCP_HOSTNAME') ?? (isPodman ? pod : '') }
}
