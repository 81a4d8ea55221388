/** A cluster of two hosts: Docker 20.10 with Compose 2, and Docker 28 with Compose 5. */

import type { DockerHost } from '../../../runtimes/docker-host.ts'
import { type ComposeLab, formCluster } from './hosts.ts'
import { ProjectFolder } from './operator.ts'

export interface HostPair {
  readonly h1: DockerHost
  readonly h2: DockerHost
  readonly name1: string
  readonly name2: string
  onBoth<T>(step: (host: DockerHost) => Promise<T>): Promise<[T, T]>
  folder(name: string): ProjectFolder
}

/** `flags` are those of the first `starling up`. */
export async function formHostPair(site: ComposeLab, flags = ''): Promise<HostPair> {
  const h1 = await site.boot('Docker 20.10', 2)
  const h2 = await site.boot('ufw', 5)
  await formCluster([h1, h2], flags)
  return {
    h1,
    h2,
    name1: h1.host.name,
    name2: h2.host.name,
    onBoth: (step) => Promise.all([step(h1), step(h2)]),
    folder: (name) => new ProjectFolder(name, [h1, h2]),
  }
}
