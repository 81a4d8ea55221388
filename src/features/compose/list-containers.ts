/** Lists Docker's containers, including the stopped ones. */

import type { DockerClient } from '../docker/docker-client.ts'

export interface ListedContainer {
  readonly Id: string
  readonly Names: readonly string[]
  readonly State: string
  readonly Status: string
  readonly Labels: Readonly<Record<string, string>> | null
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, unknown>> | null }
}

export async function listContainers(
  engine: Pick<DockerClient, 'call'>,
  filters: Partial<Record<'id' | 'label', readonly string[]>> = {},
): Promise<readonly ListedContainer[]> {
  const query = new URLSearchParams({ all: '1', filters: JSON.stringify(filters) })
  const listed = await engine.call('GET', `/containers/json?${query}`)
  return Array.isArray(listed) ? listed : []
}
