/** Finds out what runs this host's agent. */

import type { CliFeatures } from './feature.ts'
import type { OperatorCommands, Service } from './service.ts'
import { commandsOnHost, findSystemdService } from './systemd.ts'

/** Returns undefined if the operator starts the agent by hand. For `options`, see `findSystemdService`. */
export async function findService(
  features: CliFeatures,
  options: { readonly installs?: boolean } = {},
): Promise<Service | undefined> {
  for (const feature of features) {
    const service = await (await feature.installer?.())?.findService(features)
    if (service) return service
  }
  return findSystemdService(options)
}

export const shellOf = (service: Service | undefined): OperatorCommands =>
  service?.shell ?? commandsOnHost
