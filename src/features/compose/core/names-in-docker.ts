/**
 * Docker answers a container's name and host name for everyone on starling's network who asks 127.0.0.11. Only a link
 * keeps it from that, and a container gets its links when it is created.
 */

import {
  declarationOf,
  type NetworkDeclaration,
} from '../../../core/addresses/declared-networks.ts'
import type { Workload } from '../../../core/addresses/workload.ts'

/** Leaves out generated names, which collide with nothing. */
export function namesInDocker(workload: Workload): string[] {
  const { name, aliases = [], project } = workload
  const declaration = declarationOf(workload)
  return [name, ...(declaration ? [declaration.hostname] : aliases)].flatMap((each) =>
    each && isChosenName(each, project) ? each : [],
  )
}

export const isChosenName = (name: string, project: string | undefined): boolean =>
  /^[\w.-]+$/.test(name) && !['-', '_'].some((mark) => name.startsWith(`${project}${mark}`))

/** True if `holder` is a stranger to the client, and was not there to get a link. */
export function isMisled(
  name: string,
  { client, holder }: Record<'client' | 'holder', NetworkDeclaration | undefined>,
): boolean {
  const sharesNetwork = client?.networks.some((one) =>
    holder?.networks.some((other) => other.name === one.name),
  )
  return !sharesNetwork && !client?.maskedNames?.includes(name)
}
