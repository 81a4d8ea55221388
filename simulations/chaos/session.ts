/** A private Docker daemon with all the images needed to run chaos schedules. Closing it removes everything. */

import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { cleanUpIsolatedDockerd, Dockerd } from '../lab/dockerd.ts'
import type { LabConsole } from '../lab/lab-console.ts'
import { removeNamespaces, unmountAllBelow } from '../lab/leftovers.ts'
import { ChaosCluster } from './chaos-cluster.ts'
import { checkOutEarlierVersion, latestReleaseCommit } from './earlier-version.ts'
import type { ChaosLogLine } from './evaluation/log-line.ts'
import { startCollectingAgentEvents } from './events.ts'
import { buildImage, createImageFromPrograms } from './image.ts'
import { buildOrReuseImage } from './kept-image.ts'
import { findLibfaketime } from './libfaketime.ts'
import { diffSnapshots, type MachineSnapshot, snapshotMachine } from './machine-snapshot.ts'
import { faultDefinitionOf } from './plan/catalogue.ts'
import { allScheduledFaults, type ChaosSchedule } from './plan/schedule.ts'
import { ResourceUsageSampler } from './sampler.ts'
import { ScheduleRunner } from './schedule-runner.ts'

/** The name prefix for the session's images, namespaces and directory. */
const namePrefix = 'starling-chaos'
const images = {
  starling: `${namePrefix}:latest`,
  earlier: `${namePrefix}:earlier`,
  holder: `${namePrefix}-holder:latest`,
}
/**
 * Returns the working directory. It is computed on demand, because a command may change TMPDIR after this file is
 * loaded.
 */
const workingDirectory = (): string => join(tmpdir(), namePrefix)

export class ChaosSession {
  readonly #daemon: Dockerd
  readonly #screen: LabConsole
  readonly #initialSnapshot: MachineSnapshot
  #earlierImage: Promise<void> | undefined

  private constructor(daemon: Dockerd, screen: LabConsole, initialSnapshot: MachineSnapshot) {
    this.#daemon = daemon
    this.#screen = screen
    this.#initialSnapshot = initialSnapshot
  }

  /**
   * Removes anything that a killed run left behind, then starts an isolated Docker daemon and builds the container
   * images.
   */
  static async open(screen: LabConsole): Promise<ChaosSession> {
    await cleanUpIsolatedDockerd(namePrefix)
    await removeAll()
    const before = await snapshotMachine(namePrefix)
    const daemon = await Dockerd.startIsolated(namePrefix)
    const session = new ChaosSession(daemon, screen, before)
    try {
      await session.#buildImages()
    } catch (error) {
      await session.close()
      throw error
    }
    return session
  }

  /**
   * Runs a schedule on new hosts, and rejects if they do not start. `image` is the starling image, by default built
   * from this checkout. `sabotage` is called once the cluster is up, to cause damage that no logged fault explains.
   */
  async runSchedule(
    schedule: ChaosSchedule,
    report: (line: ChaosLogLine) => void,
    {
      image = images.starling,
      sabotage,
    }: {
      readonly image?: string
      readonly sabotage?: ((site: ChaosCluster) => Promise<void>) | undefined
    } = {},
  ): Promise<void> {
    report({ type: 'run', schedule })
    const faults = allScheduledFaults(schedule)
    const cluster = new ChaosCluster({
      daemon: this.#daemon,
      project: {
        name: namePrefix,
        hosts: schedule.hosts,
        image,
        overrides: new Map(),
        pauseImage: images.holder,
        directory: workingDirectory(),
        isEncrypted: schedule.isEncrypted === true,
        libfaketimePath: faults.some((fault) => faultDefinitionOf(fault.name).category === 'clock')
          ? findLibfaketime()
          : undefined,
      },
      report,
      earlierImage: faults.some((fault) => fault.name === 'other-version')
        ? await this.#latestReleaseImage()
        : undefined,
    })
    try {
      this.#screen.title(`${schedule.hosts} hosts`)
      await cluster.up()
      const { wrong } = await cluster.waitForRecovery()
      if (wrong.length > 0) throw new Error(`the hosts do not come up: ${wrong.join('; ')}`)
      const statuses = await Promise.all(cluster.hosts.map((host) => host.callApi('Status')))
      await cluster.mesh.start(statuses.flatMap(({ claims }) => claims.map(({ prefix }) => prefix)))
      this.#screen.success(
        `all are up, and a container behind each sends echoes to ${schedule.hosts - 1} others`,
      )
      const stopEvents = startCollectingAgentEvents(cluster)
      const sampler = await ResourceUsageSampler.start(cluster)
      try {
        const sabotaging = sabotage?.(cluster)
        await new ScheduleRunner(cluster, this.#screen).run(schedule)
        await sabotaging
        await cluster.mesh.reportTotals()
      } finally {
        await sampler.stop()
        await stopEvents()
      }
    } finally {
      await cluster.down()
    }
  }

  /** Builds an image from another checkout. */
  build(tag: string, sources: string): Promise<void> {
    return buildImage(this.#daemon.docker, tag, { sources })
  }

  /**
   * Removes the Docker daemon and the session's namespaces and files. Resolves with any differences from the machine's
   * state before the session.
   */
  async close(): Promise<readonly string[]> {
    await this.#daemon.remove()
    await removeAll()
    return diffSnapshots(this.#initialSnapshot, await snapshotMachine(namePrefix))
  }

  /**
   * Returns the image tag of starling's latest release, and builds the image on first use. Returns undefined if this
   * git clone lacks the release's commit.
   */
  async #latestReleaseImage(): Promise<string | undefined> {
    const sources = await checkOutEarlierVersion(latestReleaseCommit)
    if (sources) {
      this.#earlierImage ??= buildOrReuseImage(this.#daemon.docker, images.earlier, sources)
      await this.#earlierImage
      return images.earlier
    }
    const reason = 'earlier version: its commit is not in this clone'
    if (process.env.CI === 'true') throw new Error(`no ${reason}: git fetch --unshallow`)
    this.#screen.event('no', reason)
    return undefined
  }

  async #buildImages(): Promise<void> {
    const { docker } = this.#daemon
    this.#screen.title('The images, built without a registry.')
    await buildOrReuseImage(docker, images.starling)
    const root = join(this.#daemon.location.directory, 'holder')
    await createImageFromPrograms(docker, images.holder, { root, programs: ['sleep'] })
  }
}

/** Removes the namespaces of containers and hosts, with their processes. */
async function removeAll(): Promise<void> {
  await removeNamespaces(`${namePrefix}-w`)
  await removeNamespaces(`${namePrefix}-h`)
  await unmountAllBelow(workingDirectory())
  await rm(workingDirectory(), { recursive: true, force: true })
}
