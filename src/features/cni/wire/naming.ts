/** Finds a container's names and labels in the calls of different runtimes. */

import { asObject, asTexts, type JsonObject, objectOf } from '../../../config/files/foreign-json.ts'
import { type Workload, workloadOf } from '../../../core/addresses/lease.ts'
import { containerNaming, type Naming, namingOf } from '../../../core/addresses/naming.ts'
import type { Arguments } from './asked.ts'

export function namingIn(given: Arguments, json: JsonObject, id: string): Naming | undefined {
  // The plugin for netavark writes these.
  const { name, aliases } = asObject(asObject(json.args)?.starling) ?? {}
  if (typeof name === 'string') return ofPodman({ id, name, aliases: asTexts(aliases) ?? [] })
  const job = given.get('NOMAD_JOB_ID')
  if (job) {
    const namespace = given.get('NOMAD_NAMESPACE') ?? 'default'
    const project = namespace === 'default' ? job : `${job}.${namespace}`
    return namingOf([`${given.get('NOMAD_GROUP_NAME') ?? ''}.${project}`, project], project)
  }
  // podman with its CNI backend passes the container's name as that of a Pod. Real Pods have their own DNS.
  const pod = given.get('K8S_POD_NAME') ?? ''
  const isPodman = (given.get('K8S_POD_NAMESPACE') ?? pod) === pod && !given.has('K8S_POD_UID')
  return namingOf([given.get('NERDCTL_CNI_DHCP_HOSTNAME') ?? (isPodman ? pod : '')])
}

/** Nomad passes labels as arguments. The plugin for netavark passes the options of the network, and of the container. */
export function workloadIn(given: Arguments, json: JsonObject): Workload {
  const { labels, options } = objectOf(objectOf(json.args).starling)
  const podUid = given.get('K8S_POD_UID')
  const ofPodman = Object.entries({ ...objectOf(labels), ...objectOf(options) })
  return { ...workloadOf([...given, ...ofPodman]), ...(podUid && { podUid }) }
}

/** netavark passes no labels of containers, but Compose calls its containers PROJECT-SERVICE-1, with the service as an alias. */
function ofPodman(container: {
  readonly id: string
  readonly name: string
  readonly aliases: readonly string[]
}): Naming | undefined {
  const [, start = '', separator = ''] = /^(.+)([-_])\d+$/.exec(container.name) ?? []
  const service = container.aliases.find((alias) => start.endsWith(`${separator}${alias}`))
  const project = service ? start.slice(0, -service.length - 1) : ''
  return containerNaming({ ...container, project })
}
