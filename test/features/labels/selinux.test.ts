/** Tests the report of a reader that SELinux confines. Our kernels have no policy, so Docker's answers are played. */

import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import type { DockerClient } from '../../../src/features/docker/docker-client.ts'
import { LabelUserTracker } from '../../../src/features/labels/label-user-tracker.ts'
import { TestCluster } from '../../core/agent/harness.ts'
import { testNode } from '../../core/fixtures.ts'
import { describeContainer, sharing } from './core/hosts.ts'

const directory = '/run/starling/labels'
const confined = 'system_u:system_r:container_t:s0:c12,c34'

async function mistakesOfReader(ProcessLabel: string, Privileged = false): Promise<unknown[]> {
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), { stateMachines: [sharing('traefik')] })
  cluster.advance(3_000)
  const IPAddress = describeContainer(cluster, host, { name: 'proxy' })
  const listed = { Id: 'a', Names: ['/proxy'], Mounts: [{ Source: directory }] }
  const inspected = {
    ...listed,
    Name: '/proxy',
    ProcessLabel,
    State: { Running: true },
    HostConfig: { Privileged },
    NetworkSettings: { Networks: { starling: { IPAddress } } },
  }
  const tracker = new LabelUserTracker({
    directory,
    selects: () => false,
    onChange: (containers) => host.push({ type: 'label-users-read', containers }),
  })
  await tracker.handleConnected({
    call: async (_: string, path: string) => (path === '/containers/json' ? [listed] : inspected),
    openStream: async () => Readable.from([]),
  } as unknown as DockerClient)
  cluster.advance(10_000)
  return host.problems('labels-reader-wrong').map((each) => 'mistake' in each && each.mistake)
}

test('a confined reader is reported, but not one that is exempt', async () => {
  assert.deepEqual(await mistakesOfReader(confined), ['selinux'])
  assert.deepEqual(await mistakesOfReader(confined, true), [])
  assert.deepEqual(await mistakesOfReader('system_u:system_r:spc_t:s0'), [])
  assert.deepEqual(await mistakesOfReader(''), [])
})
