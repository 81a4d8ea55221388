/** Lists Docker's containers, including the stopped ones. */

import { basename } from 'node:path'
import {
  type NetworkDeclaration,
  networksLabelKey,
  readDeclaration,
} from '../../core/addresses/declared-networks.ts'
import type { DockerClient } from '../docker/docker-client.ts'
import { composeLabelKey } from '../docker/workload.ts'
import { isDataMount } from './core/data-mounts.ts'

export interface ListedContainer {
  readonly Id: string
  readonly Names: readonly string[]
  readonly State: string
  readonly Status: string
  readonly Labels: Readonly<Record<string, string>> | null
  readonly Mounts: readonly ListedMount[] | null
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, unknown>> | null }
}

interface ListedMount {
  readonly Type: string
  readonly Source: string
  readonly Destination: string
  readonly RW: boolean
}

export async function listContainers(
  engine: Pick<DockerClient, 'call'>,
  filters: { readonly label?: readonly string[] } = {},
): Promise<readonly ListedContainer[]> {
  const query = new URLSearchParams({ all: '1', filters: JSON.stringify(filters) })
  const listed = await engine.call('GET', `/containers/json?${query}`)
  return Array.isArray(listed) ? listed : []
}

export const composeLabelOf = (
  { Labels }: Partial<Pick<ListedContainer, 'Labels'>>,
  key: string,
): string | undefined => Labels?.[composeLabelKey(key)]

export const listedDeclarationOf = ({ Labels }: ListedContainer): NetworkDeclaration | undefined =>
  readDeclaration(Labels?.[networksLabelKey])

export const mountedNamesOf = ({ Mounts }: ListedContainer): string[] =>
  (Mounts ?? []).map(({ Source }) => basename(Source))

export const dataMountsOf = ({ Mounts }: ListedContainer): ListedMount[] =>
  (Mounts ?? []).filter(({ Type, Source, Destination, RW }) =>
    isDataMount({ type: Type, source: Source, target: Destination, read_only: !RW }),
  )
