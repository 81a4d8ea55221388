/** Tests that the report about Docker's network follows the last change, in whatever order dockerd answers. */

import assert from 'node:assert/strict'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { ProblemReport } from '../../../src/core/vocabulary/event.ts'
import { desiredDockerNetwork } from '../../../src/features/docker/cli/network-command.ts'
import type { DockerNetwork } from '../../../src/features/docker/docker-client.ts'
import { DockerHealthMonitor } from '../../../src/features/docker/docker-health-monitor.ts'
import { TestCluster } from '../../core/agent/harness.ts'
import { testNode } from '../../core/fixtures.ts'

const network = desiredDockerNetwork({
  name: 'starling',
  bridge: 'starling0',
  subnets: [],
  version: '28',
  mtu: undefined,
})

test('a slow answer from before the network was made again does not report it as removed', async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'docker-health-'))
  const slow = Promise.withResolvers<DockerNetwork[]>()
  const answers = [[network], slow.promise, [network]]
  const reports: ProblemReport[] = []
  const unused = () => assert.fail('not expected')
  const monitor = new DockerHealthMonitor({
    engine: {
      networks: async () => answers.shift() ?? unused(),
      stoppedContainerIds: unused,
      inspectContainer: unused,
      startContainer: unused,
    },
    driver: network.ipamDriver,
    stateDir: directory.path,
    agentControl: new TestCluster().startHost(testNode(1)).agent,
    reportProblem: (report) => reports.push(report),
  })
  await monitor.readNetworks()
  const afterRemoval = monitor.readNetworks()
  await nextTurn()
  const afterCreation = monitor.readNetworks()
  await nextTurn()
  slow.resolve([])
  await Promise.all([afterRemoval, afterCreation])
  assert.deepEqual(
    reports.map(({ active }) => active),
    [true, false],
  )
})
