/** Tests the states that the tracker derives from Docker's events, and when it asks Docker. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ContainerTracker } from '../../../src/features/compose/container-tracker.ts'
import type { DockerClient, DockerEvent } from '../../../src/features/docker/docker-client.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'

const id = 'job'
const exited: DockerEvent = { type: 'stopped', id, exitCode: 1 }

/** Docker's listing cannot be made to lag on purpose, so this stands in for it. */
async function startTracker() {
  const docker = { State: 'running', Status: 'Up 1 second', listings: 0 }
  const call = async () => {
    docker.listings += 1
    return [{ Id: id, ...docker }]
  }
  const tracker = new ContainerTracker({ clock: new ManualClock(), onChange() {}, onRemoved() {} })
  await tracker.handleConnected({ call } as unknown as DockerClient)
  const stateAfter = async (
    events: readonly DockerEvent[],
    listed: Partial<typeof docker> = {},
  ) => {
    Object.assign(docker, listed)
    for (const event of events) await tracker.handleEvent(event)
    await tracker.settle()
    return tracker.containers?.[0]?.state
  }
  return { docker, stateAfter }
}

test('an exit counts once the listing has it, and a retry is no failure', async () => {
  const { stateAfter } = await startTracker()
  assert.equal(await stateAfter([exited]), 'running')
  assert.equal(await stateAfter([], { State: 'restarting' }), 'restarting')
  assert.equal(await stateAfter([exited], { State: 'exited', Status: 'Exited (1) now' }), 'failed')
  assert.equal(await stateAfter([{ type: 'container', id, joined: 'network' }]), 'stopped')
  assert.equal(await stateAfter([exited], { Status: 'Exited (0) now' }), 'completed')
})

test('a dockerd that stops its containers is asked nothing, which would start it again', async () => {
  const { docker, stateAfter } = await startTracker()
  const events: DockerEvent[] = [
    { type: 'signalled', id, signal: 15 },
    exited,
    { type: 'disconnected', id, network: 'network' },
  ]
  assert.equal(await stateAfter(events), 'stopped')
  assert.equal(await stateAfter([{ type: 'removed', id }]), undefined)
  assert.equal(docker.listings, 1)
})
