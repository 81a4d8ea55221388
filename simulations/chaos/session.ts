/** A private Docker daemon with all the images needed to run chaos schedules. Closing it removes everything. */

import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Dockerd, removeDockerd } from '../lab/dockerd.ts'
import { removeMounts, removeNamespaces } from '../lab/leftovers.ts'
import type { LabConsole } from '../lab/screen.ts'
import { findLibfaketime } from './clock-library.ts'
import { buildLatestReleaseImage } from './earlier-version.ts'
import type { ChaosLogLine } from './evaluation/record.ts'
import { startCollectingAgentEvents } from './events.ts'
import { diffSnapshots, type MachineSnapshot, snapshotMachine } from './footprint.ts'
import { buildImage, createImageFromPrograms } from './image.ts'
import { buildOrReuseImage } from './kept-image.ts'
import { faultDefinitionOf } from './plan/catalogue.ts'
import { allScheduledFaults, type ChaosSchedule } from './plan/schedule.ts'
import { ResourceUsageSampler } from './sampler.ts'
import { ScheduleRunner } from './schedule-runner.ts'
import { ChaosCluster } from './site.ts'

/** The name prefix for the session's images, namespaces and directory. */
const name = 'starling-chaos'
const images = {
  starling: `${name}:latest`,
  earlier: `${name}:earlier`,
  holder: `${name}-holder:latest`,
}
/**
 * Returns the working directory. It is computed on demand, because a command may change TMPDIR after this file is
 * loaded.
 */
const directory = (): string => join(tmpdir(), name)

export class ChaosSession {
  readonly #daemon: Dockerd
  readonly #screen: LabConsole
  readonly #before: MachineSnapshot
  #earlierImage: Promise<boolean> | undefined

  private constructor(daemon: Dockerd, screen: LabConsole, before: MachineSnapshot) {
    this.#daemon = daemon
    this.#screen = screen
    this.#before = before
  }

  /**
   * Removes anything that a killed run left behind, then starts an isolated Docker daemon and builds the container
   * images.
   */
  static async open(screen: LabConsole): Promise<ChaosSession> {
    await removeDockerd(name)
    await removeAll()
    const before = await snapshotMachine(name)
    const daemon = await Dockerd.isolated(name)
    const session = new ChaosSession(daemon, screen, before)
    try {
      await session.#makeImages()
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
  async play(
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
    const site = new ChaosCluster({
      daemon: this.#daemon,
      project: {
        name,
        hosts: schedule.hosts,
        image,
        changes: new Map(),
        holderImage: images.holder,
        directory: directory(),
        isEncrypted: schedule.isEncrypted === true,
        clockLibrary: faults.some((fault) => faultDefinitionOf(fault.name).realm === 'clock')
          ? findLibfaketime()
          : undefined,
      },
      report,
      earlierImage: faults.some((fault) => fault.name === 'other-version')
        ? await this.#earlier()
        : undefined,
    })
    try {
      this.#screen.title(`${schedule.hosts} hosts`)
      await site.up()
      const { wrong } = await site.settle()
      if (wrong.length > 0) throw new Error(`the hosts do not come up: ${wrong.join('; ')}`)
      const statuses = await Promise.all(site.hosts.map((host) => host.ask('Status')))
      await site.mesh.start(statuses.flatMap(({ claims }) => claims.map(({ prefix }) => prefix)))
      this.#screen.good(
        `all are up, and a container behind each sends echoes to ${schedule.hosts - 1} others`,
      )
      const stopEvents = startCollectingAgentEvents(site)
      const sampler = await ResourceUsageSampler.start(site)
      try {
        const sabotaging = sabotage?.(site)
        await new ScheduleRunner(site, this.#screen).play(schedule)
        await sabotaging
        await site.mesh.sum()
      } finally {
        await sampler.stop()
        await stopEvents()
      }
    } finally {
      await site.down()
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
    return diffSnapshots(this.#before, await snapshotMachine(name))
  }

  /**
   * Returns the image tag of starling's latest release, and builds the image on first use. Returns undefined if this
   * git clone lacks the release's commit.
   */
  async #earlier(): Promise<string | undefined> {
    this.#earlierImage ??= buildLatestReleaseImage(this.#daemon.docker, images.earlier)
    const made = await this.#earlierImage
    if (!made) this.#screen.event('no', 'earlier version: its commit is not in this clone')
    return made ? images.earlier : undefined
  }

  async #makeImages(): Promise<void> {
    const { docker } = this.#daemon
    this.#screen.title('The images, built without a registry.')
    await buildOrReuseImage(docker, images.starling)
    const root = join(this.#daemon.place.directory, 'holder')
    await createImageFromPrograms(docker, images.holder, { root, programs: ['sleep'] })
  }
}

/** Removes the namespaces of containers and hosts, with their processes. */
async function removeAll(): Promise<void> {
  await removeNamespaces(`${name}-w`)
  await removeNamespaces(`${name}-h`)
  await removeMounts(directory())
  await rm(directory(), { recursive: true, force: true })
}
