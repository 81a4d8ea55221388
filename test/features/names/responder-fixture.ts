/** A fixture that runs the DNS responder on top of a real agent core. */

import assert from 'node:assert/strict'
import packet, { type Packet, type RecordType } from 'dns-packet'
import type { LeaseSource } from '../../../src/core/addresses/lease.ts'
import type { FeatureStateMachineFactory } from '../../../src/core/agent/feature-state-machine.ts'
import { features } from '../../../src/features/features.ts'
import { createStateMachine } from '../../../src/features/names/core/names.ts'
import { type DnsTransport, rcode, rcodeOf } from '../../../src/features/names/message.ts'
import { NameResponder } from '../../../src/features/names/resolver/responder.ts'
import type { DockerContainersView } from '../../../src/features/offers.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { formatAllocationResult, makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { TestCluster } from '../../core/agent/harness.ts'
import {
  defaultPool,
  makeClaim,
  makeListHeader,
  makePool,
  makeRecord,
  testNode,
} from '../../core/fixtures.ts'
import { FilesInMemory } from './files-in-memory.ts'

export const fakeUpstreamResponse = packet.encode({ type: 'response' })

export const sampleDnsNameList =
  '172.20.0.2,fd00:10:0:20::2 db\n172.20.0.3 old localhost com db.shop a.b.blog\n172.21.0.3 db.stolen'

const featureTables = features.flatMap((feature) => feature.tables ?? [])

export function createDnsResponderFixture(
  nameList: string,
  docker?: DockerContainersView,
  extraStateMachines: readonly FeatureStateMachineFactory[] = [],
) {
  const cluster = new TestCluster()
  const pools = [defaultPool, makePool('fd00:10::/40', 64)]
  const host = cluster.startHost(testNode(1), {
    stateMachines: [createStateMachine, ...extraStateMachines],
    featureTables,
    pools,
  })
  cluster.advance(5_000)
  const files = new FilesInMemory(host, docker)
  let seqno = 0
  let previous = ''
  const receive = (text: string) => {
    seqno += 1
    const claims = ['172.20.0.0/22', 'fd00:10:0:20::/64'].map((text) => makeClaim(text))
    const more = {
      pools,
      claims,
      lists: [makeListHeader('names', text, previous)],
      version: { incarnation: 1, seqno },
    }
    previous = text
    host.receive(testNode(2).signer(makeRecord(testNode(2), more)))
    cluster.settle()
    files.update()
  }
  receive(nameList)
  const containerOf = (project: string, source: LeaseSource = 'cni', names = ['client']) => {
    const attachment = { door: source, network: '', id: `in-${project}`, ifname: '' }
    const request = { ...makeLeaseRequest('', {}), attachment, naming: { names, project } }
    const commandId = host.command({ type: 'allocate', request })
    cluster.settle()
    files.update()
    return formatAllocationResult(host.replies.get(commandId)).split(' ')[0] ?? ''
  }
  const clock = new FakeClock()
  const forwarded = { queries: [] as Buffer[], response: fakeUpstreamResponse as Buffer }
  const forward = async ({ bytes }: { bytes: Buffer }) => {
    forwarded.queries.push(bytes)
    return forwarded.response
  }
  const responder = new NameResponder({
    directory: files.directory,
    forwarder: { forward, findDown: () => [] },
    clock,
    id: '',
  })
  const client = containerOf('')
  const ask = async (
    name: string,
    type: RecordType = 'A',
    { from = client, transport = 'udp' as DnsTransport, more = {} as Packet } = {},
  ) => {
    const query = packet.encode({ id: 77, questions: [{ name, type }], ...more })
    files.update()
    const response = await responder.respond(query, from, transport)
    if (!response || response === fakeUpstreamResponse) return response ? 'forwarded' : 'nothing'
    const { id, questions, answers = [], flag_tc: isCut } = packet.decode(response)
    assert.equal(id, more.id ?? 77)
    assert.equal(questions?.[0]?.name, name)
    if (rcodeOf(response) !== rcode.noError) return rcodeOf(response)
    const data = answers.map((answer) => ('data' in answer ? String(answer.data) : ''))
    return isCut ? `${data.length} in ${response.length} bytes, and more` : data
  }
  const decoded = async (name: string, type: RecordType, more: Packet = {}) => {
    const query = packet.encode({ questions: [{ name, type }], ...more })
    return packet.decode((await responder.respond(query, client, 'udp')) ?? assert.fail())
  }
  return {
    ask,
    decoded,
    hear: receive,
    containerOf,
    responder,
    client,
    clock,
    files,
    forwarded,
    /** Makes the DNS responder behave as if the agent had just started and not yet synchronised with its peers. */
    startJoining() {
      Object.defineProperty(host.agent.view().nameSources, 'isInSync', { value: false })
      files.files.clear()
      files.restartWriter()
    },
    cluster,
    host,
  }
}
