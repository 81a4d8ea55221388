/** Tests which of Docker's signals and states make a container unfit for new connections. */

import assert from 'node:assert/strict'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { ContainerMetadataSync } from '../../../src/features/docker/container-metadata-sync.ts'
import { createDockerClient } from '../../../src/features/docker/docker-client.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { startFakeDockerEngine } from '../../cli/fake-engine.ts'
import { makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { parsePrefixOrThrow } from '../../core/fixtures.ts'
import { FakeAgentControl } from './fake-operator.ts'

const sighup = 1
const sigquit = 3
const sigkill = 9
const sigterm = 15

async function running(t: TestContext, config: object = {}, State: object = {}) {
  const fake = await startFakeDockerEngine()
  t.after(fake.stop)
  const agentControl = new FakeAgentControl(parsePrefixOrThrow('172.16.8.0/22'))
  agentControl.featureViews = {
    sharedLabels: {
      prefixes: ['traefik'],
      selects: ([key]) => key.startsWith('traefik.'),
      isUsedElsewhere: () => false,
    },
  }
  const attachment = { door: 'docker', network: '', id: 'm', ifname: '' } as const
  await agentControl.command({
    type: 'allocate',
    request: { ...makeLeaseRequest('', {}), attachment },
  })
  const container = {
    Id: 'c',
    Name: '/api',
    Image: 'i',
    State: { Running: true, StartedAt: 'first', ...State },
    Config: { Labels: { 'starling.address': 'auto' }, ...config },
    NetworkSettings: { Networks: { starling: { IPAddress: '172.16.8.2' } } },
  }
  fake.queuedResponses.set('/containers/c/json', [[200, container]])
  fake.queuedResponses.set('/images/i/json', [[200, {}]])
  const stateDir = await mkdtemp(join(tmpdir(), 'starling-states-'))
  t.after(() => rm(stateDir, { recursive: true }))
  const clock = new FakeClock()
  const start = async (): Promise<ContainerMetadataSync> => {
    const metadata = new ContainerMetadataSync({
      agentControl,
      clock,
      bootId: 'boot',
      stateDir,
      engine: createDockerClient(fake.host),
      reportProblem: () => undefined,
      onMetadataStored: () => undefined,
      onIndexChange: () => undefined,
    })
    await metadata.syncContainer('c')
    await metadata.close()
    return metadata
  }
  const state = () => agentControl.leases.get('172.16.8.2')?.workload?.state
  return {
    descriptions: await start(),
    start,
    state,
    clock,
    fake,
    container,
    operator: agentControl,
    stateDir,
  }
}

for (const [StopSignal, stops, other] of [
  [undefined, sigterm, sighup],
  [undefined, sigkill, sigquit],
  ['SIGQUIT', sigquit, sigterm],
  ['quit', sigquit, sigterm],
  ['3', sigquit, sigterm],
  ['SIGRTMIN+3', 37, 34],
] as const)
  test(`with the stop signal ${StopSignal ?? 'unset'}, ${stops} stops a container and ${other} does not`, async (t) => {
    const { descriptions, state } = await running(t, { StopSignal })
    await descriptions.handleSignal('c', other)
    assert.equal(state(), undefined)
    await descriptions.handleSignal('c', stops)
    assert.equal(state(), 'stopping')
  })

test('a container that outlives its stop signal by an hour serves again, also after a restart of the agent', async (t) => {
  const { descriptions, start, state, clock } = await running(t, { StopTimeout: 60 })
  await descriptions.handleSignal('c', sigterm)
  const restarted = await start()
  await clock.advance(3_655_000)
  await restarted.expireStopSignals()
  assert.equal(state(), 'stopping')
  await clock.advance(10_000)
  await restarted.expireStopSignals()
  assert.equal(state(), undefined)
})

test("an event counts over Docker's older answer", async (t) => {
  const { descriptions, state } = await running(t)
  await Promise.all([
    descriptions.syncContainer('c'),
    descriptions.handleStateChange('c', { isPaused: true }),
  ])
  assert.equal(state(), 'paused')
})

test('a container that serves nothing has no state, so that its leases are not written again', async (t) => {
  const { descriptions, state } = await running(t, { Labels: {} })
  await descriptions.handleSignal('c', sigterm)
  await descriptions.syncContainer('c')
  assert.equal(state(), undefined)
})

test('a container that has started again while the agent was away is not stopping', async (t) => {
  const { descriptions, start, state, container } = await running(t)
  await descriptions.handleSignal('c', sigterm)
  container.State.StartedAt = 'second'
  await start()
  assert.equal(state(), undefined)
})

test('a healthy container stays ready through a live-restore, but not through its own restart', async (t) => {
  const Health = { Status: 'healthy' }
  const { descriptions, start, state, container } = await running(t, {}, { Health })
  Health.Status = 'starting'
  await descriptions.syncContainer('c')
  await start()
  assert.equal(state(), undefined)
  container.State.StartedAt = 'second'
  await descriptions.syncContainer('c')
  assert.equal(state(), 'starting')
})

test('a container keeps its labels through a reboot after its image has gone, until it is removed', async (t) => {
  const { start, fake, operator, stateDir } = await running(t)
  const { workload, ...undescribed } = operator.leases.get('172.16.8.2') ?? assert.fail()
  operator.leases.set('172.16.8.2', undescribed)
  fake.queuedResponses.delete('/images/i/json')
  await start()
  assert.deepEqual(operator.leases.get('172.16.8.2')?.workload, workload)
  fake.queuedResponses.delete('/containers/c/json')
  const later = await start()
  await later.pruneStoredLabels()
  await later.close()
  assert.deepEqual(await readdir(stateDir), [])
})

test('a container with shared labels has its ports and state, and stops being shared if its stop was missed', async (t) => {
  const ExposedPorts = { '80': {}, '80/tcp': {}, '53/udp': {}, '8000-8010/tcp': {} }
  const { descriptions, state, fake, operator } = await running(t, {
    Labels: { 'traefik.x': '' },
    ExposedPorts,
  })
  assert.deepEqual(operator.leases.get('172.16.8.2')?.workload?.ports, [
    '80/tcp',
    '53/udp',
    '8000/tcp',
  ])
  await descriptions.handleStateChange('c', { isPaused: true })
  assert.equal(state(), 'paused')
  fake.queuedResponses.set('/containers/json', [[200, []]])
  await descriptions.syncAllContainers()
  assert.equal(state(), 'stopping')
})

test("an image's labels are not shared, also after the image has gone", async (t) => {
  const Labels = {
    'traefik.own': 'a',
    'traefik.inherited': 'b',
    'traefik.changed': 'c',
    other: 'd',
  }
  const { start, fake, operator, stateDir } = await running(t, { Labels })
  const shared = async () => {
    const { workload: _, ...undescribed } = operator.leases.get('172.16.8.2') ?? assert.fail()
    operator.leases.set('172.16.8.2', undescribed)
    await start()
    const { sharedLabels = [], unsharedLabelKeys } =
      operator.leases.get('172.16.8.2')?.workload ?? {}
    return [sharedLabels.map(([key]) => key), unsharedLabelKeys]
  }
  const expected = [['traefik.own', 'traefik.changed'], ['traefik.inherited']]
  await rm(join(stateDir, 'docker-labels'))
  fake.queuedResponses.set('/images/i/json', [
    [200, { Config: { Labels: { 'traefik.inherited': 'b', 'traefik.changed': '' } } }],
  ])
  assert.deepEqual(await shared(), expected)
  fake.queuedResponses.delete('/images/i/json')
  assert.deepEqual(await shared(), expected)
  await rm(join(stateDir, 'docker-labels'))
  assert.deepEqual(await shared(), [[], Object.keys(Labels).slice(0, 3)])
})
