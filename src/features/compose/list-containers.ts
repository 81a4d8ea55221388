/** Lists Docker's containers, including the stopped ones. */

import { basename } from 'node:path'
import {
  type NetworkDeclaration,
  networksLabelKey,
  readDeclaration,
} from '../../core/addresses/declared-networks.ts'
import { memoized } from '../../core/step/memoized.ts'
import type { DockerClient } from '../docker/docker-client.ts'
import { composeLabelKey } from '../docker/workload.ts'
import { isDataMount } from './core/data-mounts.ts'
import { mountedFilePrefix } from './mounted-files.ts'

export interface ListedContainer {
  readonly Id: string
  readonly Names: readonly string[]
  readonly Image?: string
  readonly State: string
  readonly Status: string
  readonly Labels: Readonly<Record<string, string>> | null
  readonly Mounts: readonly ListedMount[] | null
  readonly NetworkSettings: {
    readonly Networks: Readonly<Record<string, ListedEndpoint>> | null
  }
}

interface ListedEndpoint {
  readonly MacAddress?: string
  /** Only an inspection has them. */
  readonly Links?: readonly string[] | null
}

interface ListedMount {
  readonly Type: string
  readonly Name?: string
  readonly Source: string
  readonly Destination: string
  readonly RW: boolean
}

export async function listContainers(
  engine: Pick<DockerClient, 'call'>,
  filters: Readonly<Partial<Record<'label' | 'id' | 'status', readonly string[]>>> = {},
): Promise<readonly ListedContainer[]> {
  const query = new URLSearchParams({ all: '1', filters: JSON.stringify(filters) })
  const listed = await engine.call('GET', `/containers/json?${query}`)
  return Array.isArray(listed) ? listed : []
}

export const composeLabelOf = (
  { Labels }: Partial<Pick<ListedContainer, 'Labels'>>,
  key: string,
): string | undefined => Labels?.[composeLabelKey(key)]

export const serviceOf = (container: Partial<Pick<ListedContainer, 'Labels'>>): string =>
  composeLabelOf(container, 'service') ?? ''

/** Selects the containers of a project, or of all. `more` are further labels of Compose, as KEY=VALUE. */
export const projectFilterOf = (project: string, ...more: string[]) => ({
  label: [project ? `project=${project}` : 'config-hash', ...more].map(composeLabelKey),
})

/** The label may come from the image. */
export const listedDeclarationOf = memoized(
  ({ Labels }: ListedContainer): NetworkDeclaration | undefined =>
    readDeclaration(Labels?.[networksLabelKey]),
)

/** Returns the label only if `starling compose` has written it. No image can add a mounted file. */
export function ownDeclarationOf(container: ListedContainer): NetworkDeclaration | undefined {
  const declaration = listedDeclarationOf(container)
  const [project = '', service = ''] = ['project', 'service'].map((key) =>
    composeLabelOf(container, key),
  )
  const prefix = mountedFilePrefix(project, service)
  const hasOwnFile = mountedNamesOf(container).some((name) => name.startsWith(prefix))
  return hasOwnFile ? declaration : undefined
}

export const mountedNamesOf = ({ Mounts }: ListedContainer): string[] =>
  (Mounts ?? []).map(({ Source }) => basename(Source))

export const dataMountsOf = ({ Mounts }: ListedContainer): ListedMount[] =>
  (Mounts ?? []).filter(({ Type, Source, Destination, RW }) =>
    isDataMount({ type: Type, source: Source, target: Destination, read_only: !RW }),
  )
