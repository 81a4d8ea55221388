/** Tests what the agent makes of Docker's answers about a container and its image, also of the failing ones. */

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import type { Workload } from '../../../src/core/addresses/workload.ts'
import { createDockerClient } from '../../../src/features/docker/docker-client.ts'
import { DockerEventWatcher } from '../../../src/features/docker/docker-event-watcher.ts'
import { FeatureEffectDispatcher } from '../../../src/runtime/feature-effect-dispatcher.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { startFakeDockerEngine } from '../../cli/fake-engine.ts'
import { makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { parsePrefixOrThrow } from '../../core/fixtures.ts'
import { FakeAgentControl } from './fake-operator.ts'

type Answer = readonly [status: number, body: object]

const ofCompose = (labels: Record<string, string>) =>
  Object.fromEntries(
    Object.entries(labels).map(([key, value]) => [`com.docker.compose.${key}`, value]),
  )

const built = ofCompose({ project: 'shop', service: 'db' })
const committed = { ...built, ...ofCompose({ 'config-hash': '1', oneoff: 'False' }) }
const allowing = { 'starling.allow': '*' }
const labelled = (Labels: object): Answer => [200, { Config: { Labels } }]

/** Each answer is given once, apart from the last. */
async function workloadFrom(
  t: TestContext,
  name: string,
  Labels: object,
  answers: { container?: Answer[]; image: Answer[] },
): Promise<Workload | undefined> {
  const engine = await startFakeDockerEngine()
  const agentControl = new FakeAgentControl(parsePrefixOrThrow('172.16.8.0/22'))
  const attachment = { door: 'docker', network: '', id: 'm', ifname: '' } as const
  await agentControl.command({
    type: 'allocate',
    request: { ...makeLeaseRequest('', {}), attachment },
  })
  const NetworkSettings = { Networks: { starling: { IPAddress: '172.16.8.2' } } }
  const container = { Id: 'c', Name: `/${name}`, Image: 'i', Config: { Labels }, NetworkSettings }
  engine.queuedResponses.set('/containers/json', [[200, [container]]])
  engine.queuedResponses.set('/containers/c/json', [...(answers.container ?? []), [200, container]])
  engine.queuedResponses.set('/images/i/json', answers.image)
  const clock = new FakeClock()
  const watch = new DockerEventWatcher({
    bootId: 'boot',
    agentControl,
    clock,
    effects: new FeatureEffectDispatcher(assert.ifError),
    reportProblem: () => undefined,
    engine: createDockerClient(engine.host),
    driver: 'starling',
    stateDir: '/nonexistent',
    identifyDockerd: async () => 'running',
    findUnresponsive: async () => [],
  })
  t.after(() => watch.close().then(engine.stop))
  const described = await until('the container is described', async () => {
    await clock.advance(2_000)
    return agentControl.commands.find((command) => command.type === 'describe')
  })
  return described.details.workload
}

const cases: Readonly<
  Record<string, readonly [labels: object, image: Answer, expected: Workload]>
> = {
  'run from an image that Compose has built': [built, labelled(built), {}],
  'run from a committed image': [committed, labelled(committed), {}],
  'of Compose from an image that it has built': [
    committed,
    labelled(built),
    { project: 'shop', service: 'db' },
  ],
  'of Compose from a committed image': [
    { ...committed, ...ofCompose({ 'config-hash': '2' }) },
    labelled(committed),
    { project: 'shop', service: 'db' },
  ],
  'put into a project by hand': [
    { ...committed, ...ofCompose({ project: 'ops' }) },
    labelled(committed),
    { project: 'ops' },
  ],
  "with its image's label": [
    allowing,
    labelled(allowing),
    { imageLabels: [['starling.allow', '*']] },
  ],
  'with a label of its own': [
    allowing,
    labelled({ 'starling.allow': 'ops' }),
    { labels: [['starling.allow', '*']] },
  ],
  'whose image has gone': [
    { ...committed, ...allowing },
    [404, {}],
    { imageLabels: [['starling.allow', '*']] },
  ],
}

for (const [name, [labels, image, expected]] of Object.entries(cases))
  test(`a container ${name} has only what the operator gave it`, async (t) =>
    assert.deepEqual(await workloadFrom(t, 'x', labels, { image: [image] }), {
      name: 'x',
      ...expected,
    }))

test('a container that Compose has named keeps its project when its image has gone', async (t) => {
  const workload = await workloadFrom(t, 'shop-db-1', committed, { image: [[404, {}]] })
  assert.equal(workload?.project, 'shop')
})

test('the agent asks again after an error about the container or its image', async (t) => {
  const failure: Answer = [500, { message: 'try later' }]
  const workload = await workloadFrom(t, 'x', committed, {
    container: [failure],
    image: [failure, labelled({})],
  })
  assert.equal(workload?.project, 'shop')
})
