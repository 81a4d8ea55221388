/** Connects the Compose feature's core to Docker and to the state directory. */

import { join, relative } from 'node:path'
import type { Lease } from '../../core/addresses/lease.ts'
import { invariant } from '../../core/step/invariant.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { type DockerClient, ignoreNotFound } from '../docker/docker-client.ts'
import { readOwnContainerId } from '../docker/dockerd.ts'
import { ContainerTracker } from './container-tracker.ts'
import { expectationFor } from './core/local-services.ts'
import { MountedFiles } from './mounted-files.ts'
import { ProjectStore } from './project-store.ts'
import { SearchOrderKeeper } from './search-order-keeper.ts'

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
  let lastWrite: Promise<unknown> = Promise.resolve()
  const write = (work: () => Promise<void>): Promise<void> => {
    const result = lastWrite.then(work)
    lastWrite = Promise.allSettled([result])
    return result
  }
  const warn = (thrown: unknown) =>
    log.warn(`cannot write the files of starling compose: ${errorMessageOf(thrown)}`)

  const tellCore = (): void => {
    const { containers } = tracker
    const expected = containers ? expectationFor(containers) : store.expected
    if (expected !== store.expected) {
      store.expected = expected
      write(() => store.save()).catch(warn)
    }
    deliver({
      type: 'compose-state-read',
      projects: store.projects,
      containers,
      expectedWithoutDocker: expected,
    })
  }
  const tracker: ContainerTracker = new ContainerTracker(tellCore)
  const searchOrder = new SearchOrderKeeper({
    clock,
    compose,
    apply: (orderOf) =>
      write(async () => {
        for (const { name } of store.projects) await files.setSearchOrder(name, orderOf(name))
      }).catch(warn),
  })
  await store.load()
  await files.load().catch(warn)
  if (store.projects.length > 0 || store.expected !== 'plain') tellCore()
  const updateOwnName = ({ mac }: Lease) => write(() => files.updateOwnName(mac)).catch(warn)
  const unsubscribe = context.effects.subscribe({
    'members-changed': () => searchOrder.updateSoon(),
    'lease-released': ({ lease }) => void updateOwnName(lease),
  })

  let directoryOnHost: string | undefined
  offers.dockerObserver = tracker
  offers.prepareDockerStart = async (lease) => {
    await Promise.all([searchOrder.handleContainerStart(), updateOwnName(lease)])
  }
  offers.compose = {
    async readError() {
      if (store.readError) await store.load()
      return store.readError
    },
    async directoryOnHost() {
      directoryOnHost ??= tracker.engine && (await pathOnHost(config.stateDir, tracker.engine))
      return directoryOnHost
    },
    assign: (request) =>
      write(async () => {
        const { project, mounts } = request
        await Promise.all([files.write(project, mounts), store.assign(request)])
        // A stopped container needs its files to start.
        const hasMembers =
          tracker.containers?.some((each) => each.project === project && each.declaration) ?? true
        if (
          !hasMembers &&
          request.remove.length > 0 &&
          !store.projects.some(({ name }) => name === project)
        )
          await files.remove(project)
        tellCore()
      }),
  }
  return {
    async close() {
      unsubscribe()
      await searchOrder.close()
    },
  }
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
