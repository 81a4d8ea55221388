/** Connects the Compose feature's core to Docker and to the state directory. */

import { readFile } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { readInterfaceMtu } from '../../adapters/host/mtu.ts'
import { fixedMacOf } from '../../core/addresses/declared-networks.ts'
import type { Lease } from '../../core/addresses/lease.ts'
import { pickStarlingLabels, type Workload } from '../../core/addresses/workload.ts'
import { invariant } from '../../core/step/invariant.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { resolvConfMigration } from '../../migrations/compose-resolv-conf.ts'
import { errorMessageOf, ignoreMissingFile } from '../../ports/errors.ts'
import { SerialQueue } from '../../ports/serial-queue.ts'
import { type DockerClient, ignoreNotFound } from '../docker/docker-client.ts'
import { networkNameFilePath, readOwnContainerId } from '../docker/dockerd.ts'
import { dockerWorkload } from '../docker/workload.ts'
import { isReadinessTracked } from '../offers.ts'
import { ContainerTracker } from './container-tracker.ts'
import { type ComposeContainer, expectationFor } from './core/local-services.ts'
import { isReserved } from './core/plan/placement.ts'
import {
  type ListedContainer,
  listContainers,
  listedDeclarationOf,
  mountedNamesOf,
} from './list-containers.ts'
import { MountedFiles, mountedFilePrefix } from './mounted-files.ts'
import { type DeclaredContainer, ProjectStore } from './project-store.ts'
import { Reservations } from './reservations.ts'

/** Runs before Docker's driver grants an address, because that address may be for an internal service. */
export async function listen(context: DaemonContext): Promise<RunningFeature> {
  const { config, agentControl, clock, offers, log, deliver } = context
  const { compose } = agentControl.view()
  invariant(compose !== undefined, 'the part of a feature runs with its agent')
  const store = new ProjectStore(config.stateDir)
  const files = new MountedFiles(config.stateDir, (mac) => {
    const { ipam } = agentControl.view()
    return ipam.subnets
      .flatMap(({ prefix }) =>
        ipam.of({ door: 'docker', network: prefix.text, id: mac, ifname: '' }),
      )
      .map(({ address }) => address.text)
  })
  const writes = new SerialQueue()
  const warn = (thrown: unknown) =>
    log.warn(`cannot write the files of starling compose: ${errorMessageOf(thrown)}`)
  const save = (): void => void writes.run(() => store.save()).catch(warn)

  const tellCore = (): void => {
    const containers = tracker.containers?.map((each) => withoutDoubtfulMac(each, store))
    const declaredMacs = new Set(store.containers.map(({ mac }) => mac))
    const undeclared = containers?.filter(
      ({ declaration }) => !declaredMacs.has(fixedMacOf(declaration) ?? ''),
    )
    const expected = undeclared ? expectationFor(undeclared) : store.expected
    if (expected !== store.expected) {
      store.expected = expected
      save()
    }
    deliver({
      type: 'compose-state-read',
      projects: store.projects,
      reservations: reservations.all,
      containers,
      declaredMacs,
      expectedWithoutDocker: expected,
    })
  }
  const sweep = async (project: string, engine: DockerClient): Promise<void> => {
    // Only earlier declarations are swept, because the listing may lack a container that is created meanwhile.
    const declared = store.containers.filter((each) => each.project === project)
    const names = await files.namesOf(project)
    const listed = await listContainers(engine)
    const macs = new Set(listed.map((each) => fixedMacOf(listedDeclarationOf(each))))
    const mounted = new Set(listed.flatMap(mountedNamesOf))
    await discard(
      declared.filter(({ mac }) => !macs.has(mac)),
      names.filter((name) => !mounted.has(name)),
    )
  }
  const discard = (containers: readonly DeclaredContainer[], names: readonly string[]) =>
    writes.run(async () => {
      store.containers = store.containers.filter((each) => !containers.includes(each))
      tellCore()
      await Promise.all([files.remove(names), store.save()])
    })
  // A service's files wait for the project's next command, because Watchtower removes a container before it copies it.
  const handleRemoved = (container: ListedContainer): void => {
    const declared = store.containers.find(({ id, oneOff }) => oneOff && id === container.Id)
    if (!declared) return
    // `volumes_from` may have given it the files of another container too.
    const prefix = `${mountedFilePrefix(declared.project, declared.service)}run.`
    const names = mountedNamesOf(container).filter((name) => name.startsWith(prefix))
    discard([declared], names).catch(warn)
  }
  const tracker: ContainerTracker = new ContainerTracker({
    clock,
    onChange: tellCore,
    onRemoved: handleRemoved,
  })
  const reservations: Reservations = new Reservations(clock, tellCore)
  await store.load()
  const [claim] = agentControl.view().own.claims
  await files.load(resolvConfMigration(store.containers, claim?.prefix)).catch(warn)
  if (store.projects.length + store.containers.length > 0 || store.expected !== 'plain') tellCore()
  const updateOwnName = ({ mac }: Lease) => writes.run(() => files.updateOwnName(mac)).catch(warn)
  const servicesElsewhere = (project: string): string[] =>
    compose
      .placementsIn(project, [])
      .filter((each) => each.node !== agentControl.view().self && !isReserved(each))
      .map(({ service }) => service)
  const unsubscribe = context.effects.subscribe({
    'members-changed': () => {
      if (store.dropUnfinished(servicesElsewhere)) save()
    },
    'lease-released': ({ lease }) => void updateOwnName(lease),
  })

  let directoryOnHost: string | undefined
  offers.dockerObservers = [...(offers.dockerObservers ?? []), tracker]
  offers.findDeclaredContainer = async (mac) => {
    const declared = store.containerWith(mac)
    // Another tool may just have created a member, whose label decides what this container may do at first.
    if (!declared) await tracker.settle()
    const hasTwin = async (): Promise<boolean> => {
      await tracker.settle()
      const all = tracker.containers?.filter(({ declaration }) => fixedMacOf(declaration) === mac)
      return (all?.length ?? 0) > 1
    }
    return declared && { workload: workloadOf(declared), hasTwin }
  }
  offers.prepareDockerStart = updateOwnName
  offers.compose = {
    async readError() {
      if (store.readError) await store.load()
      return store.readError
    },
    settle: () => tracker.settle(),
    async directoryOnHost() {
      directoryOnHost ??= tracker.engine && (await pathOnHost(config.stateDir, tracker.engine))
      return directoryOnHost
    },
    async dockerNetwork() {
      const name = await readFile(networkNameFilePath(config.stateDir), 'utf8').catch(
        ignoreMissingFile,
      )
      const mtu = await readInterfaceMtu(agentControl.view().uplink)
      return name ? { name: name.trim(), mtu: mtu ?? 0 } : null
    },
    storedProject: (project) => store.projects.find(({ name }) => name === project),
    formerMacsOf: (project) => store.formerMacs.filter((each) => each.project === project),
    async assign(request) {
      const { project, mounts, remove, reservation, drain } = request
      for (const id of drain?.containers ?? [])
        await offers.drainDockerContainer?.(id, drain?.durationMs ?? 0)
      const root = mounts.length > 0 ? await tracker.remappedRoot() : undefined
      await writes.run(async () => {
        store.assign(request)
        if (reservation) reservations.set(project, reservation)
        tellCore()
        await Promise.all([files.write(project, mounts, root), store.save()])
      })
      if (tracker.engine && (request.sweep || remove.length > 0))
        await sweep(project, tracker.engine).catch(warn)
    },
  }
  return {
    async close() {
      unsubscribe()
      reservations.close()
    },
  }
}

/** A tool that copies a container keeps its labels, but may drop its MAC address. */
function withoutDoubtfulMac(container: ComposeContainer, store: ProjectStore): ComposeContainer {
  const { id, declaration, isOneOff } = container
  const original = store.containerWith(fixedMacOf(declaration) ?? '')
  if (!declaration || !original || original.id === id || isOneOff) return container
  return { ...container, declaration: { ...declaration, mac: undefined, macAddress: undefined } }
}

function workloadOf(container: DeclaredContainer): Workload {
  const { project, service, oneOff } = container
  const labels = pickStarlingLabels(
    container.labels.map((text) => [text.replace(/=.*/s, ''), text.replace(/^[^=]*=?/, '')]),
  )
  const workload = dockerWorkload(
    container,
    { project, service, labels },
    { aliases: [], sideAddresses: [] },
  )
  return isReadinessTracked(workload)
    ? { ...workload, state: oneOff ? 'one-off' : 'starting' }
    : workload
}

/** Docker mounts files by the host's paths, which differ from the agent's if that runs in a container. */
async function pathOnHost(path: string, engine: DockerClient): Promise<string> {
  const id = await readOwnContainerId()
  const own = id && (await ignoreNotFound(engine.call('GET', `/containers/${id}/json`)))
  const { Mounts = [] } = (own || {}) as { Mounts?: Record<'Source' | 'Destination', string>[] }
  const [mount] = Mounts.filter(({ Destination }) => `${path}/`.startsWith(`${Destination}/`)).sort(
    (a, b) => b.Destination.length - a.Destination.length,
  )
  return mount ? join(mount.Source, relative(mount.Destination, path)) : path
}
