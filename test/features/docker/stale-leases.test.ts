/** Tests which of Docker's leases count as stale. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LeaseSource } from '../../../src/core/addresses/lease.ts'
import type { DockerNetwork } from '../../../src/features/docker/docker-client.ts'
import { releaseStaleLeases } from '../../../src/features/docker/stale-leases.ts'
import { parsePrefixOrThrow } from '../../cli/fake-agent.ts'
import { makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { FakeAgentControl } from './fake-operator.ts'

test('a lease ends only if Docker lists it neither before nor after it was silent', async () => {
  const subnet = '172.16.8.0/22'
  const agentControl = new FakeAgentControl(parsePrefixOrThrow(subnet))
  const grant = async (id: string, source: LeaseSource = 'docker', mac = '02:00:00:00:00:01') => {
    const attachment = { door: source, network: subnet, id, ifname: '' }
    await agentControl.command({
      type: 'allocate',
      request: { ...makeLeaseRequest('', {}), attachment, mac },
    })
    return agentControl.view().ipam.of(attachment)[0]?.address.text ?? ''
  }
  const listed = [await grant('listed')]
  const starting = await grant('starting')
  const answering = await grant('answering')
  await grant('removed')
  await grant('reserved', 'docker', '')
  await grant('of CNI', 'cni')
  await releaseStaleLeases({
    agentControl,
    engine: {
      networks: async () => [
        { name: 'pods', subnets: [subnet] } as Partial<DockerNetwork> as DockerNetwork,
      ],
      attachedContainers: async () => [{ id: '', name: 'any', mac: '', addresses: [...listed] }],
    },
    async findUnresponsive(questions) {
      listed.push(starting)
      await grant('new')
      return questions.flatMap(({ address }) => (address.text === answering ? [] : address))
    },
    signal: new AbortController().signal,
  })
  assert.deepEqual(
    [...agentControl.leases.values()].map(({ attachment }) => attachment.id),
    ['listed', 'starting', 'answering', 'reserved', 'of CNI', 'new'],
  )
})
