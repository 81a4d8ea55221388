/** Extracts a container's name and labels from a CNI call. Each runtime passes them differently. */

import {
  containerDnsNames,
  type DnsNames,
  nomadJobDnsNames,
} from '../../../core/addresses/dns-names.ts'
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
import type { CniArguments } from './requested-addresses.ts'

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
  cniArgs: CniArguments,
  json: JsonObject,
  id: string,
): ContainerDescription {
  const podmanArgs = objectOrEmpty(objectOrEmpty(json.args).starling)
  const options = Object.entries({
    ...objectOrEmpty(podmanArgs.labels),
    ...objectOrEmpty(podmanArgs.options),
  })
  const labels = pickStarlingLabels([...cniArgs, ...options])
  const isPodman = typeof podmanArgs.name === 'string'
  const job = isPodman ? undefined : parseNomadJob(cniArgs)
  const workload = createWorkload({
    ...(job ?? parseContainerWorkload(cniArgs, podmanArgs, id)),
    labels,
    podUid: cniArgs.get('K8S_POD_UID'),
  })
  return { workload, naming: (job ? nomadJobDnsNames : containerDnsNames)(workload), isPodman }
}

/**
 * Extracts the container's Nomad job, if any. Network policy isolates containers by job id.
 *
 * Nomad omits a job id that contains a semicolon. Falling back to the allocation id keeps such a container isolated.
 */
function parseNomadJob(cniArgs: CniArguments): Workload | undefined {
  const job = cniArgs.get('NOMAD_JOB_ID') || cniArgs.get('NOMAD_ALLOC_ID')
  const namespace = cniArgs.get('NOMAD_NAMESPACE') ?? 'default'
  return job
    ? nomadWorkload({ namespace, job, group: cniArgs.get('NOMAD_GROUP_NAME') ?? '' })
    : undefined
}

function parseContainerWorkload(
  cniArgs: CniArguments,
  podmanArgs: JsonObject,
  id: string,
): Workload {
  const { name } = podmanArgs
  if (typeof name === 'string') {
    const aliases = asStrings(podmanArgs.aliases) ?? []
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
  const pod = cniArgs.get('K8S_POD_NAME') ?? ''
  const isPodman = (cniArgs.get('K8S_POD_NAMESPACE') ?? pod) === pod && !cniArgs.has('K8S_POD_UID')
  return { name: cniArgs.get('NERDCTL_CNI_DHCP_HOSTNAME') ?? (isPodman ? pod : '') }
}
