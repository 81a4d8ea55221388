/**
 * Checks that docs/reference/cli.md has a section for every command, and that commands print exactly the JSON described in
 * docs/reference/api.md.
 */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { buildOwnHealthReport } from '../../src/core/vocabulary/health.ts'
import { clusterKeyFromHex, encodeKeyChange } from '../../src/wire/cluster-key.ts'
import { messageCatalogue } from '../all-features.ts'
import { testNode } from '../core/fixtures.ts'
import {
  type CommandWithJsonOutput,
  jsonOutputShapes,
  jsonShapeOfConfigErrors,
  jsonShapeOfFailure,
} from '../docs/json-output-shapes.ts'
import { fieldsIn, findShapeMismatches, type JsonField, type JsonShape } from '../docs/shape.ts'
import {
  type FakeAgent,
  fakeContainerNamesView,
  fakeServicesView,
  startFakeAgent,
  viewWithProblems,
} from './fake-agent.ts'
import { type FakeDockerEngine, startFakeDockerEngine } from './fake-engine.ts'
import { runCliProcess, startCli } from './run.ts'
import { initialClusterKey, SettingsFixture } from './settings-directory.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-docs-'))
let agent: FakeAgent
let engine: FakeDockerEngine
before(async () => {
  const view = viewWithProblems()
  const wireguard = {
    port: 7873,
    publicKey: 'a',
    proof: 'b',
    isRequired: false,
    isRelay: true,
    isUserspace: false,
    relays: [view.self],
  }
  const own = { ...view.own, wireguard }
  // The object has no declared type, so that it still compiles if the feature that adds `fastPath` is deleted.
  const viewWithAllFields = {
    ...view,
    names: fakeContainerNamesView,
    services: fakeServicesView,
    fastPath: { obstacle: undefined },
    labels: {
      prefixes: ['traefik'],
      selects: () => true,
      containers: [],
      isComplete: true,
      nodesNotSharing: ['h9'],
      constrainedKeys: [],
      mayTraefikServe: () => true,
      mayAnswer: true,
      isBesideTraefik: () => false,
    },
    own,
  }
  agent = await startFakeAgent(viewWithAllFields)
  agent.strangers = { allowFrom: ['none'], refused: ['10.0.1.50'], unrouted: ['10.8.0.2'] }
  const report = {
    ...buildOwnHealthReport(view, messageCatalogue.describe, () => []),
    node: view.self,
    query: '',
  }
  const health = [{ node: view.self, name: 'a', software: '0.3.0', report }]
  agent.resultFor = ({ type }) => ({ ok: true, message: `did ${type}`, health })
  engine = await startFakeDockerEngine()
  // Runtimes would prefer this network to starling's.
  writeFileSync(join(directory, '00-other.conf'), '{}')
})
after(async () => {
  await engine.stop()
  await agent.stop()
  seed.close()
  rmSync(directory, { recursive: true })
})

test('every command has a section, and every section is a command', async () => {
  const page = readFileSync(new URL('../../docs/reference/cli.md', import.meta.url), 'utf8')
  const sections = [...page.matchAll(/^## ([a-z]+)$/gm)].map(([, name]) => name)
  const { out } = await runCliProcess(['--help'])
  const commands = [...out.matchAll(/^ {2}([a-z]+)(?: |$)/gm)].map(([, name]) => name)
  assert.deepEqual(sections.sort(), commands.sort())
})

/** This id belongs to no other node of the tests. */
const nodeId = testNode(1).id
const operator = ['--dir', join(directory, 'operator')]
const credential = join(directory, 'paper')
const places = ['--bin-dir', directory, '--conf-dir', directory]
/** Hangs up, so that the dry run has a problem to print. */
const seed = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
await once(seed, 'listening')
const { port } = seed.address() as AddressInfo
const alone = ['--listen', '127.0.0.1', '--seed', `127.0.0.1:${port}`, '--join-timeout-ms', '700']
const state = ['--state-dir', join(directory, 'state'), '--socket', join(directory, 'none.sock')]

const replaces = [clusterKeyFromHex(initialClusterKey).id]
const newKey = { key: 'ab'.repeat(32), serial: 1, replaces, roster: [], lockedOut: [] }

/** These commands need a settings file. */
const changes = {
  set: ['set', 'port=7000'],
  'key switch': ['key', 'switch', encodeKeyChange(newKey)],
  'key show': ['key', 'show'],
  'key rotate': ['key', 'rotate', '--dry-run'],
}

/** The order gives each command what it needs. */
const lines: Readonly<
  Record<Exclude<CommandWithJsonOutput, 'watch' | keyof typeof changes>, readonly string[]>
> = {
  up: ['up', '--dry-run', '--config', join(directory, 'up.yaml'), ...state],
  down: ['down', '--dry-run'],
  'agent --dry-run': ['agent', '--admit-anyone', '--dry-run', ...alone, ...state],
  config: ['config'],
  'key status': ['key'],
  status: ['status'],
  'status --cluster': ['status', '--cluster'],
  claims: ['claims'],
  routes: ['routes'],
  peers: ['peers'],
  names: ['names'],
  policy: ['policy'],
  services: ['services'],
  'explain ADDRESS': ['explain', '172.16.8.5'],
  'explain PREFIX': ['explain', '172.16.8.0/22'],
  'explain NODE': ['explain', 'b'],
  'explain ADDRESS ADDRESS': ['explain', '172.16.0.9', '172.16.4.7'],
  doctor: ['doctor'],
  announce: ['announce', '10.9.0.0/16'],
  withdraw: ['withdraw', '10.9.0.0/16'],
  evict: ['evict', 'b'],
  leave: ['leave'],
  purge: ['purge'],
  resync: ['resync'],
  'ip allocate': ['ip', 'allocate', 'vm1'],
  'ip list': ['ip', 'list'],
  'ip release': ['ip', 'release', 'vm1'],
  'ip adopt': ['ip', 'adopt', '--from', directory],
  'docker network': ['docker', 'network', 'pods'],
  'podman network': ['podman', 'network', 'pods', '--print'],
  'podman install': ['podman', 'install', '--plugin-dir', directory],
  'podman uninstall': ['podman', 'uninstall', '--plugin-dir', directory],
  'cni install': ['cni', 'install', ...places],
  'cni uninstall': ['cni', 'uninstall', ...places],
  'admin init': ['admin', 'init', ...operator],
  'admin admit': ['admin', 'admit', nodeId, '--name', 'b', ...operator],
  'admin revoke': ['admin', 'revoke', nodeId, ...operator],
  'admin token': ['admin', 'token', ...operator],
  'admin show': ['admin', 'show', credential],
  'admin install': ['admin', 'install', credential],
}

const seen = new Set<JsonField>()

for (const [name, words] of Object.entries(lines)) {
  test(`${name} prints the documented JSON`, async () => {
    if (name === 'admin show') await writePaper()
    assertDocumented(jsonOutputShapes[name as CommandWithJsonOutput], await json(words))
  })
}

test('set and key print the documented JSON', async (t) => {
  const place = new SettingsFixture(t)
  for (const [name, words] of Object.entries(changes)) {
    if (name === 'key rotate') await place.startAgent()
    const { out } = await place.run([...words, '--json'])
    assertDocumented(jsonOutputShapes[name as CommandWithJsonOutput], JSON.parse(out))
  }
})

test('explain prints the documented JSON of an announced address', async () => {
  assertDocumented(jsonOutputShapes['explain ADDRESS'], await json(['explain', '10.9.0.1']))
})

test('watch prints the documented JSON', async () => {
  const child = startCli(['watch', '--json'], { STARLING_SOCKET: agent.socket })
  await once(child.stderr, 'data')
  agent.emitNote({ code: 'kernel-forbidden' })
  const [line] = (await once(child.stdout, 'data')) as [Buffer]
  child.kill('SIGTERM')
  await once(child, 'close')
  assertDocumented(jsonOutputShapes.watch, JSON.parse(line.toString()))
})

test('a failure prints the documented JSON, and so does a wrong configuration', async () => {
  writeFileSync(join(directory, 'identity'), 'damaged')
  const dryRun = ['agent', '--admit-anyone', '--dry-run', '--state-dir', directory]
  for (const words of [['explain', '10.0.0.1/8'], dryRun]) {
    assertDocumented(jsonShapeOfFailure, await json(words))
  }
  for (const words of [['config'], ['agent', '--dry-run']]) {
    assertDocumented(jsonShapeOfConfigErrors, await json([...words, '--port', 'x']))
  }
})

test('every documented field occurs in an answer', () => {
  const unseen = Object.entries(jsonOutputShapes).flatMap(([name, shape]) =>
    [...fieldsIn(shape)]
      .filter((field) => !seen.has(field))
      .map((field) => `${name}: ${field.name}`),
  )
  assert.deepEqual(unseen, [])
})

const assertDocumented = (shape: JsonShape, value: unknown): void =>
  assert.deepEqual(findShapeMismatches(shape, value, seen), [])

async function json(words: readonly string[]): Promise<unknown> {
  // A podman of this machine must not be asked.
  const path = ['podman', 'down'].includes(words[0] ?? '') ? { PATH: directory } : {}
  const env = { STARLING_SOCKET: agent.socket, DOCKER_HOST: engine.host, ...path }
  const { out, err } = await runCliProcess([...words, '--json'], env)
  assert.notEqual(out, '', err)
  return JSON.parse(out)
}

async function writePaper(): Promise<void> {
  const words = ['--name', 'b', '--prefix', '172.16.4.0/22', '--announce', '10.9.0.0/16']
  await runCliProcess(['admin', 'admit', nodeId, ...words, ...operator, '--out', credential])
}
