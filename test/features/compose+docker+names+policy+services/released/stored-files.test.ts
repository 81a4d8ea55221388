/** Opens the files that each release has stored, and compares their content with what that release has reported. */

import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { cp, mkdir, readdir, readFile, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { test } from 'node:test'
import { isFileAsWritten } from '../../../../src/adapters/host/own-files.ts'
import { decodeOwnState, packOwnState } from '../../../../src/adapters/store/state-file-codec.ts'
import { toLeaseInfoList } from '../../../../src/api/lease-views.ts'
import {
  snapshotForStatus,
  toClaimInfo,
  toPeerInfo,
  toStatusResponse,
} from '../../../../src/api/status-response.ts'
import { parseJournal } from '../../../../src/cli/changes/journal-file.ts'
import { readEnforcedSettings } from '../../../../src/config/enforced-settings.ts'
import type { AgentView } from '../../../../src/core/vocabulary/view.ts'
import { MountedFiles } from '../../../../src/features/compose/mounted-files.ts'
import { rpcHandlers as namesHandlers } from '../../../../src/features/names/api.ts'
import { describePeer } from '../../../../src/features/policy/core/allowed/network-policy.ts'
import type { LocalContainer } from '../../../../src/features/policy/core/rules/rule-inputs.ts'
import { rpcHandlers as servicesHandlers } from '../../../../src/features/services/api.ts'
import { parseCredentials } from '../../../../src/wire/credential.ts'
import { createEntrySigner } from '../../../../src/wire/signature.ts'
import { withTempDirectory } from '../../../adapters/store/temp-directory.ts'
import { projectRoot } from '../../../project-root.ts'
import { openFiles, startCore } from './open.ts'
import { type Report, summarize } from './report.ts'

type Opened = Awaited<ReturnType<typeof openFiles>>

const released = join(projectRoot, 'test/released')
const releases = readdirSync(released).filter((name) => /^\d+\.\d+\.\d+-/.test(name))

test('no release has lost its files', () => assert.ok(releases.length >= 11, releases.join()))

for (const release of releases)
  test(`the files of ${release} open whole`, (t) =>
    withTempDirectory(async (directory) => {
      const text = readFileSync(join(released, release, 'reported.json'), 'utf8')
      const report: Report = JSON.parse(moveEtc(text, directory))
      await copyFiles(join(released, release), directory)
      const opened = await openFiles(directory)
      const view = startCore(opened, new Date(report.recordedAt)).agent.view()
      const today = new Map(Object.entries(await askAgent(view, opened)))
      for (const [topic, expected] of Object.entries(report.agent))
        await t.test(topic, () => assert.deepEqual(trimLike(expected, today.get(topic)), expected))
      await t.test('credentials', () => checkCredentials(opened, report))
      await t.test('journal', () => checkJournal(opened, report, join(released, release)))
      if (existsSync(join(released, release, 'state/docker-labels')))
        await t.test('labels', () => checkLabels(opened, report))
      if (existsSync(join(released, release, 'state/docker-network')))
        await t.test("Docker's network", async () =>
          assert.equal(await opened.readDockerNetwork(), 'starling\n'),
        )
      if (existsSync(join(released, release, 'etc/starling.yaml.enforced')))
        await t.test('enforced settings', async () =>
          assert.deepEqual(
            await readEnforcedSettings(join(directory, 'etc/starling.yaml')),
            report.agent.settings.staged,
          ),
        )
      if (report.compose) await t.test('Compose', () => checkCompose(opened, report))
    }))

test('a record of 0.5.0, signed again, has the same bytes', () =>
  withTempDirectory(async (directory) => {
    await copyFiles(join(released, '0.5.0-e9f2e03'), directory)
    const { keys, snapshot } = await openFiles(directory)
    const { entry } = snapshot.own
    assert.ok(entry)
    assert.deepEqual(createEntrySigner(keys)(entry.body).envelope, entry.envelope)
  }))

test('credentials are stored under the keys that released versions read', () => {
  const certificate = new Uint8Array([1])
  const revocation = new Uint8Array([2])
  const bare = { entry: undefined, incarnation: 1, announced: [], gateways: [] }
  const own = { ...bare, certificate, credentials: [revocation] }
  const packed = packOwnState(own)
  assert.partialDeepStrictEqual(packed, { certificate, papers: [revocation] })
  assert.deepEqual(decodeOwnState(packed), own)
})

const moveEtc = (text: string, directory: string): string =>
  text.replaceAll('/etc/starling/', `${directory}/etc/`)

async function copyFiles(from: string, directory: string): Promise<void> {
  await cp(join(from, 'state'), join(directory, 'state'), { recursive: true })
  await mkdir(join(directory, 'etc'))
  for (const name of (await readdir(join(from, 'etc'))).sort()) {
    const original = await readFile(join(from, 'etc', name), 'utf8')
    const hasChecksums = parseJournal(original).entries.length > 0
    const text = hasChecksums ? original : moveEtc(original, directory)
    await writeFile(join(directory, 'etc', name), text, { mode: 0o600 })
  }
}

async function askAgent(view: AgentView, { settings, features }: Opened) {
  // These calls read only the view.
  const deps = { agentControl: { view: () => view } } as never
  const call = undefined as never
  return summarize({
    status: toStatusResponse(await snapshotForStatus(view), 0, new Map(), features.describe),
    claims: view.claims.map(toClaimInfo),
    peers: view.nodes.map(toPeerInfo),
    leases: toLeaseInfoList(view.ipam.leases(), view),
    ...(view.names && (await namesHandlers(deps).Names?.({ name: '' }, call))),
    ...(await servicesHandlers(deps).Services?.({ name: '' }, call)),
    ...(view.policy && { policy: view.policy.containers.map(describePolicy) }),
    settings,
  })
}

/** The API's own conversion would ask this machine's kernel for counters. */
function describePolicy({ addresses, ingress, egress }: LocalContainer) {
  const describe = ({ rules }: typeof ingress) => ({
    isolated: rules !== undefined,
    allowed: (rules ?? [])
      .flatMap(({ peers }) => peers.flatMap(describePeer))
      .map((peers) => ({ peers })),
  })
  return {
    addresses: addresses.map(({ text }) => text),
    ingress: describe(ingress),
    egress: describe(egress),
  }
}

/** Leaves out the fields that the release did not have. */
function trimLike(model: unknown, value: unknown): unknown {
  if (Array.isArray(value))
    return value.map((each, at) => trimLike(Array.isArray(model) ? model[at] : undefined, each))
  if (!(model instanceof Object && value instanceof Object)) return value
  return Object.fromEntries(
    Object.entries(model).map(([key, each]) => [key, trimLike(each, Reflect.get(value, key))]),
  )
}

function checkCredentials({ snapshot: { own } }: Opened, report: Report): void {
  const hex = (all: readonly (Uint8Array | undefined)[] = []) =>
    all.map((each) => Buffer.from(each ?? []).toString('hex'))
  assert.deepEqual(hex([own.certificate]), hex(parseCredentials(report.certificate)))
  const [revocation = 'unreadable'] = hex(parseCredentials(report.revocation))
  assert.ok(hex(own.credentials).includes(revocation))
}

function checkJournal({ journal }: Opened, report: Report, fixture: string): void {
  assert.deepEqual(journal.otherLines, [])
  const rules = journal.entries.flatMap((each) => (each.kind === 'ufw' ? each.rule : []))
  assert.deepEqual(rules.sort(), report.ufwRules.toSorted())
  if (!existsSync(join(fixture, 'etc/journal'))) return
  const files = journal.entries.flatMap((each) =>
    each.kind === 'file' && isFileAsWritten({ ...each, path: moveEtc(each.path, fixture) })
      ? basename(each.path)
      : [],
  )
  for (const name of ['cluster.key', 'cluster.key.changes', 'starling.yaml'])
    assert.ok(files.includes(name), name)
}

function checkLabels({ labels }: Opened, { containers, agent }: Report): void {
  for (const { id, labels: given } of containers) {
    const stored = labels.labelsOf(id)
    const isStored = (key: string) =>
      key.startsWith('starling.') || (key.startsWith('traefik.') && 'shareLabels' in agent.settings)
    const all = [stored?.labels, stored?.imageLabels, stored?.sharedLabels].flatMap(
      (each) => each ?? [],
    )
    assert.partialDeepStrictEqual(
      Object.fromEntries(all),
      Object.fromEntries(Object.entries(given).filter(([key]) => isStored(key))),
    )
    assert.equal(stored?.project, given['com.docker.compose.project'])
    assert.equal(stored?.service, given['com.docker.compose.service'])
    // Only the container outside any project has a label from its image.
    assert.equal(stored?.imageLabels?.length ?? 0, stored?.project ? 0 : 1)
  }
}

async function checkCompose(
  { projects: store, config }: Opened,
  { containers, compose }: Report,
): Promise<void> {
  const shop = containers.filter(({ labels }) => labels['com.docker.compose.project'] === 'shop')
  const services = shop.map(({ labels }) => labels['com.docker.compose.service']).sort()
  assert.equal(store.readError, undefined)
  assert.deepEqual(
    store.projects.map(({ name, services, needsIsolation }) => ({
      name,
      services,
      needsIsolation,
    })),
    [{ name: 'shop', services, needsIsolation: true }],
  )
  assert.deepEqual(
    store.formerMacs.map(({ service, number, mac }) => ({ service, number, mac })),
    compose?.formerMacs ?? [],
  )
  const mounted = await new MountedFiles(config.stateDir, () => []).namesOf('shop')
  assert.equal(mounted.length, 2 * shop.length, 'each container mounts two files')
  // After a boot, the internal service must be confined before Docker answers.
  for (const { id, mac } of shop)
    assert.ok(store.containerWith(mac)?.id === id || store.expected === 'internal', mac)
}
