/** Tests when a container runtime gets its reply, using the policy of a whole agent. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PolicyReadinessGate } from '../../../src/features/policy/policy-readiness-gate.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { runContainer, startHost } from './core/hosts.ts'

/** Starts two containers in a row, so that pacing delays the rules of the second container. */
function startWaiting({ isBusy = false, admittedAt = 0 } = {}) {
  const [cluster, host] = startHost()
  runContainer([cluster, host], 'web.shop')
  const address = runContainer([cluster, host], 'db.shop')
  const { policy = assert.fail(), ipam } = host.agent.view()
  Object.assign(policy.source, { admittedAt: () => admittedAt })
  const clock = new FakeClock()
  const conntrack = { isBusy, errorOf: () => undefined }
  const gate = new PolicyReadinessGate({ policy, conntrack, clock })
  const replies: { at: number; refusal: string | undefined }[] = []
  void gate
    .wait(ipam.leases().filter((lease) => lease.address.text === address))
    .then((refusal) => replies.push({ at: clock.now(), refusal }))
  const writeRules = (): void => {
    const before = host.featureEffects('recheck-starts').length
    cluster.advance(100)
    if (host.featureEffects('recheck-starts').length > before) gate.recheck()
  }
  return { clock, conntrack, gate, replies, writeRules }
}

test('a container starts at the moment when its rules are written', async () => {
  const { clock, replies, writeRules } = startWaiting()
  await clock.advance(7)
  writeRules()
  await clock.advance(2_000)
  assert.deepEqual(replies, [{ at: 7, refusal: undefined }])
})

test('a container waits until the old connections of its address are removed', async () => {
  const { clock, conntrack, gate, replies, writeRules } = startWaiting({ isBusy: true })
  writeRules()
  await clock.advance(33)
  conntrack.isBusy = false
  gate.recheck()
  await clock.advance(2_000)
  assert.deepEqual(replies, [{ at: 33, refusal: undefined }])
})

test('a container waits for other hosts to admit it, but for half a second at most', async () => {
  for (const [admittedAt, at] of [
    [101, 101],
    [Number.POSITIVE_INFINITY, 500],
  ]) {
    const { clock, replies, writeRules } = startWaiting({ admittedAt })
    writeRules()
    await clock.advance(2_000)
    assert.deepEqual(replies, [{ at, refusal: undefined }])
  }
})

test('the runtime gets a reply before its own timeout, even if no effect arrives', async () => {
  const { clock, replies } = startWaiting()
  await clock.advance(2_000)
  assert.deepEqual(
    replies.map(({ at }) => at),
    [1_500],
  )
})

test('Docker waits longer than CNI for the first rules, because it would not ask again', async () => {
  const [cluster, host] = startHost()
  runContainer([cluster, host], 'web.shop')
  const { policy = assert.fail(), ipam } = host.agent.view()
  Object.defineProperty(policy, 'containersInKernel', { value: undefined })
  for (const [door, expected] of [
    ['cni', 1_500],
    ['docker', 15_000],
  ] as const) {
    const clock = new FakeClock()
    const conntrack = { isBusy: false, errorOf: () => undefined }
    const leases = ipam
      .leases()
      .map((lease) => ({ ...lease, attachment: { ...lease.attachment, door } }))
    const refusedAt = new PolicyReadinessGate({ policy, conntrack, clock })
      .wait(leases)
      .then((refusal) => refusal && clock.now())
    await clock.advance(20_000)
    assert.equal(await refusedAt, expected)
  }
})
