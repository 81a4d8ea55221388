/** Boots the hosts on which drawn projects run: two with starling, and one with plain Compose. */

import type { Random } from '../../../../simulations/sim/random.ts'
import { randomSeed } from '../../../seed.ts'
import type { Sites } from './comparison.ts'
import { externalNetwork, type PlacedProject } from './draw-projects.ts'
import { type ComposeLab, formCluster } from './hosts.ts'

export async function bootSites(site: ComposeLab): Promise<Sites> {
  const h1 = await site.boot('Docker 20.10', randomSeed % 2 === 0 ? 5 : 2)
  const h2 = await site.boot('ufw', randomSeed % 2 === 0 ? 2 : 5)
  const reference = await site.boot('ufw', 5)
  const cluster = [h1, h2] as const
  await formCluster(cluster, '--isolate')
  await reference.sh(`docker network create ${externalNetwork}`)
  return { reference, cluster, router: site.router }
}

/** The operator may have created the external network on any of the hosts, and must have for a named interface. */
export async function drawExternalNetworks(
  { cluster }: Sites,
  projects: readonly PlacedProject[],
  random: Random,
): Promise<void> {
  const isRequired = JSON.stringify(projects).includes(`to-${externalNetwork}`)
  for (const host of cluster)
    await host.sh(`docker network prune -f --filter label=drawn
      ${random.chance(0.5) || isRequired ? `docker network create --label drawn ${externalNetwork}` : ''}`)
}
