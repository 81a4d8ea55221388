/** Keeps a file's labels working for Traefik and Prometheus, which read them from Docker's socket. */

import { formatShortList } from '../../../../core/text/format-list.ts'
import { sharedLabelsDirectory } from '../../../offers.ts'
import { labelReaders, labelReadersFor } from '../list.ts'
import type { Split } from './limits.ts'
import { isOn, type Plan, type PlannedMember } from './networks.ts'
import type { Project, Service } from './project.ts'

export const traefikNetworkLabel = 'traefik.docker.network'

/**
 * Names the network on which Traefik must call a member that has several. Traefik would otherwise pick one at random,
 * and it may not be on starling's. Returns undefined to leave the choice to the file, or to Traefik's own settings.
 */
export function traefikNetworkOf(
  { project, host }: Plan,
  { service, attachments }: PlannedMember,
): string | undefined {
  const networks = attachments.map(([network]) => network)
  const remaining = networks.filter(({ fate }) => fate !== 'replaced')
  if (remaining.length === 0 || !labelReadersFor(service.labels).includes('traefik'))
    return undefined
  const [key, written] =
    Object.entries(service.labels ?? {}).find(
      ([each]) => each.toLowerCase() === traefikNetworkLabel,
    ) ?? []
  if (key && key !== traefikNetworkLabel) return undefined
  if (written === host.network || remaining.some(({ name }) => name === written)) return undefined
  if (networks.some(({ name }) => name === written)) return host.network
  const proxies = servicesRunning(project, 'traefik').map(([, each]) => each)
  const common = networks.filter((network) => proxies.some((proxy) => isOn(proxy, network.key)))
  // A Traefik of another project is on the member's only network, or on an external one.
  const joinable = networks.filter(
    ({ key, fate }) =>
      networks.length === 1 || (fate !== 'local' && project.networks.get(key)?.external),
  )
  const [only, ...others] = new Set(
    (proxies.length > 0 ? common : joinable).map(({ name, fate }) =>
      fate === 'replaced' ? host.network : name,
    ),
  )
  return others.length === 0 ? only : undefined
}

export interface LabelsInCluster {
  /** The programs for which running containers of other hosts have labels. */
  readonly labelReadersElsewhere: readonly string[]
  readonly sharedPrefixes: readonly string[]
}

export function unseenLabelWarnings(
  project: Project,
  { here, elsewhere }: Split,
  { labelReadersElsewhere, sharedPrefixes }: LabelsInCluster,
): string[] {
  const hasSocketProxy = [...project.services].some(
    ([name, each]) => `${name} ${each.image}`.includes('socket') && mountsDockersSocket(each),
  )
  const missesLabels = (reader: string, [name, service]: [string, Service]): boolean => {
    const haveLabels = (names: readonly string[]) =>
      names.some(
        (each) =>
          each !== name && labelReadersFor(project.services.get(each)?.labels).includes(reader),
      )
    if (service.volumes?.some(({ source }) => source?.includes(sharedLabelsDirectory))) return false
    if (!mountsDockersSocket(service) && !(hasSocketProxy && reader === 'traefik')) return false
    return here.includes(name)
      ? labelReadersElsewhere.includes(reader) || haveLabels(elsewhere)
      : elsewhere.includes(name) && haveLabels(here)
  }
  const found = labelReaders.flatMap((reader) =>
    servicesRunning(project, reader)
      .filter((each) => missesLabels(reader, each))
      .map(([name, { secrets }]) => ({ reader, name, secrets })),
  )
  if (found.length === 0) return []
  // `set` replaces the list.
  const prefixes = new Set([...sharedPrefixes, ...found.map(({ reader }) => reader)])
  const directory = `/run/starling/${sharedLabelsDirectory}`
  // A mount at /var/run leaves no place for secrets.
  const change = found.some(({ secrets }) => secrets?.length)
    ? `mount ${directory}:/labels:ro, and name unix:///labels/docker.sock as Docker's endpoint`
    : `mount ${directory}:/var/run:ro in place of Docker's socket`
  return [
    `Docker's socket shows ${formatShortList(found.map(({ name }) => name))} only the labels of one host: run starling set shareLabels=${[...prefixes].join()} on each host, and ${change}`,
  ]
}

const servicesRunning = ({ services }: Project, program: string): [string, Service][] =>
  [...services].filter(([name, { image = '', command }]) =>
    [name, image, command?.[0] ?? ''].some(
      (text) => text.replace(/@.*/, '').replace(/.*\//, '').replace(/:.*/, '') === program,
    ),
  )

const mountsDockersSocket = ({ volumes = [] }: Service): boolean =>
  volumes.some(({ source = '' }) => /^(\/var)?\/run\/docker\.sock$/.test(source))
