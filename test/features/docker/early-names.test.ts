/** Tests which containers get their name while Docker is still starting them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { DnsNames } from '../../../src/core/addresses/dns-names.ts'
import type { AgentView } from '../../../src/core/vocabulary/view.ts'
import { createDockerClient, type DockerEvent } from '../../../src/features/docker/docker-client.ts'
import { DockerEventWatcher } from '../../../src/features/docker/docker-event-watcher.ts'
import { FeatureEffectDispatcher } from '../../../src/runtime/feature-effect-dispatcher.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { startFakeDockerEngine } from '../../cli/fake-engine.ts'
import { makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { parsePrefixOrThrow } from '../../core/fixtures.ts'
import { FakeAgentControl } from './fake-operator.ts'

const address = '172.16.8.2'
const mac = '02:42:00:00:00:01'

class AgentWithNames extends FakeAgentControl {
  override view(): AgentView {
    return { ...super.view(), names: {} as NonNullable<AgentView['names']> }
  }
}

interface Start {
  readonly labels?: Record<string, string>
  /** Overrides what the network lists for the container. */
  readonly listed?: object
  /** If set, the container runs before the network's list arrives. */
  readonly aliases?: readonly string[]
  /** The names that the lease has before the watcher starts. */
  readonly naming?: DnsNames
}

async function observe({ labels = {}, listed, aliases, naming }: Start) {
  const fake = await startFakeDockerEngine()
  const endpoint = { Name: 'db', MacAddress: mac, IPv4Address: `${address}/22`, ...listed }
  const Networks = { starling: { IPAddress: address, MacAddress: mac, Aliases: aliases } }
  const container = { Id: 'c0ffee', Name: '/db', NetworkSettings: { Networks } }
  fake.queuedResponses.set('/containers/json', [[200, []]])
  fake.queuedResponses.set('/networks/n', [[200, { Containers: { c0ffee: endpoint } }]])
  fake.queuedResponses.set('/containers/c0ffee/json', [[200, container]])
  const client = createDockerClient(fake.host)
  const attached = await client.attachedContainers('n')
  const inspected = await client.inspectContainer('c0ffee')

  const agentControl = new AgentWithNames(parsePrefixOrThrow('172.16.8.0/22'))
  const attachment = { door: 'docker', network: '', id: mac, ifname: '' } as const
  const request = { ...makeLeaseRequest('', {}), attachment, mac }
  await agentControl.command({ type: 'allocate', request })
  for (const lease of naming ? agentControl.leases.values() : [])
    agentControl.leases.set(address, { ...lease, naming })

  const delivered = Promise.withResolvers<void>()
  const never = new Promise<never>(() => undefined)
  async function* events(): AsyncGenerator<DockerEvent> {
    yield { type: 'created', id: 'c0ffee', labels: new Map(Object.entries(labels)) }
    yield { type: 'container', id: 'c0ffee', joined: 'n' }
    delivered.resolve()
    await never
  }
  const watcher = new DockerEventWatcher({
    bootId: 'boot',
    agentControl,
    clock: new FakeClock(),
    effects: new FeatureEffectDispatcher(assert.ifError),
    reportProblem: () => undefined,
    engine: {
      ...client,
      streamEvents: async () => events(),
      attachedContainers: () => nextTurn(attached),
      inspectContainer: async () => (aliases ? inspected : never),
    },
    driver: 'starling',
    stateDir: '/nonexistent',
    identifyDockerd: async () => 'running',
    findUnresponsive: async () => [],
  })
  await delivered.promise
  await nextTurn()
  const holdsQueries = watcher.pendingAddresses.includes(address)
  await watcher.close().then(fake.stop)
  return { names: agentControl.leases.get(address)?.naming?.names ?? [], holdsQueries }
}

const cases: Readonly<Record<string, readonly [Start, names: readonly string[]]>> = {
  'a container has its name before it runs': [{}, ['db']],
  'another holder of the address does not get that name': [
    { listed: { MacAddress: '02:42:00:00:00:02' } },
    [],
  ],
  'a name that DNS spells differently waits': [{ listed: { Name: 'db-' } }, []],
  'a container of Compose waits': [{ labels: { 'com.docker.compose.project': 'shop' } }, []],
  'a container with a label of ours waits': [{ labels: { 'starling.address': 'auto' } }, []],
  'a late list of the network removes no alias': [{ aliases: ['postgres'] }, ['db', 'postgres']],
}

for (const [name, [start, names]] of Object.entries(cases))
  test(name, async () => assert.deepEqual((await observe(start)).names, names))

test('a container that has only its name needs no lookup, and its queries still wait', async () => {
  const observed = await observe({ naming: { names: ['early'], project: '' } })
  assert.deepEqual(observed, { names: ['early'], holdsQueries: true })
})
