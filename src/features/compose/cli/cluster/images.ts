/** Gives each host the images of its services, before any container changes. */

import { addAbortSignal } from 'node:stream'
import { text } from 'node:stream/consumers'
import { isDeepEqual } from '../../../../core/step/equal.ts'
import { type DockerClient, ignoreNotFound } from '../../../docker/docker-client.ts'
import type { Project } from '../../core/plan/project.ts'
import { hasFlag, toWords } from '../arguments.ts'
import { refusal } from '../checks.ts'
import type { CommandContext, Findings } from '../findings.ts'
import { printNotice } from '../notice.ts'
import { allOrFirstFailure } from './cluster-hosts.ts'

interface Target {
  readonly found: Findings
  readonly services: readonly string[]
}

interface Image {
  readonly RepoDigests: readonly string[] | null
  readonly Architecture: string
  readonly Created: string
  readonly RootFS: object
  /** Only containerd's store has it. */
  readonly Descriptor?: object
}

export async function provideImages(
  home: CommandContext,
  project: Project,
  targets: readonly Target[],
): Promise<void> {
  const { globals, options } = home.invocation
  const isMissing = async ({ host }: CommandContext, name: string) =>
    !(await inspect(host.engine, imageOf(project, name)))
  const toBuild: string[] = []
  for (const name of new Set(targets.flatMap(({ services }) => services))) {
    const { build, pull_policy, image } = project.services.get(name) ?? {}
    if (!build || hasFlag(options, 'no-build')) continue
    const isForced = hasFlag(options, 'build') || pull_policy === 'build'
    if (!isForced && image && (await isMissing(home, name)))
      await home.compose.run({
        words: [...toWords(globals), 'pull', '--ignore-pull-failures', '--', name],
      })
    if (isForced || (await isMissing(home, name))) toBuild.push(name)
  }
  if (toBuild.length > 0)
    await home.compose.run({ words: [...toWords(globals), 'build', '--', ...toBuild] })
  await allOrFirstFailure(targets.map((target) => provide(home, target)))
}

async function provide(home: CommandContext, { found, services }: Target): Promise<void> {
  const { project, host, compose, invocation } = found
  const here = home.host.engine
  const there = host.engine
  const containers = services.filter((name) => !project.services.get(name)?.provider)
  const byImage = Map.groupBy(containers, (name) => imageOf(project, name))
  const { Arch } = (await there.call('GET', '/version')) as { Arch: string }
  const toSend: string[] = []
  const toPull: string[] = []
  for (const [image, [name = '']] of byImage) {
    const { build, platform, pull_policy } = project.services.get(name) ?? {}
    const [ours, theirs] = await Promise.all([inspect(here, image), inspect(there, image)])
    const fits = ours && (platform !== undefined || ours.Architecture === Arch)
    if (ours && !fits && build && (!theirs || hasFlag(invocation.options, 'build')))
      throw refusal(`${host.name} cannot run the image of ${name}: write platform: linux/${Arch}`)
    const isOutdated = async () =>
      ours &&
      theirs &&
      !isSame(ours, theirs) &&
      (build || (mayReplace(ours, theirs) && (await isOnlyHere(here, image, ours))))
    // An archive cannot carry a digest.
    const isNeeded = fits && !image.includes('@') && (!theirs || (await isOutdated()))
    if (isNeeded) toSend.push(image)
    else if (!theirs && pull_policy === 'never')
      throw refusal(`${host.name} lacks ${image}: load it`)
    else if (!theirs) toPull.push(name)
  }
  if (toPull.length > 0)
    await compose.run({ words: [...toWords(invocation.globals), 'pull', '--', ...toPull] })
  if (toSend.length === 0) return
  printNotice(`sending ${toSend.join(', ')} to ${host.name}`)
  const archive = await here.openStream(
    'GET',
    `/images/get?${new URLSearchParams(toSend.map((each): [string, string] => ['names', each]))}`,
  )
  addAbortSignal(compose.interruption, archive)
  const report = await there
    .openStream('POST', '/images/load?quiet=1', archive)
    .then(text)
    .finally(() => compose.interruption.throwIfAborted())
  const [, error] = /"error":"(.*?)"/.exec(report) ?? []
  if (error)
    throw refusal(`${host.name} cannot load ${toSend.join(', ')} (${error}): check its disk`)
}

function imageOf({ name: project, services, separator = '-' }: Project, name: string): string {
  const { image = `${project}${separator}${name}` } = services.get(name) ?? {}
  return /:[^/]+$/.test(image) ? image : `${image}:latest`
}

const inspect = (engine: DockerClient, image: string) =>
  ignoreNotFound(engine.call('GET', `/images/${encodeURI(image)}/json`)) as Promise<
    Image | undefined
  >

/** Docker's two stores give one image different ids. */
const isSame = (a: Image, b: Image): boolean =>
  Date.parse(a.Created) === Date.parse(b.Created) && isDeepEqual(a.RootFS, b.RootFS)

/** An image that a host has pulled may be replaced only by a newer one. */
const mayReplace = (ours: Image, theirs: Image): boolean =>
  !theirs.RepoDigests?.length || Date.parse(ours.Created) > Date.parse(theirs.Created)

/** containerd's store gives every image a digest, so only the registry can tell. */
const isOnlyHere = async (engine: DockerClient, name: string, { RepoDigests, Descriptor }: Image) =>
  !RepoDigests?.length ||
  (Descriptor !== undefined &&
    (await engine.call('GET', `/distribution/${encodeURI(name)}/json`).then(
      () => false,
      () => true,
    )))
