/** Tests that the tunnel's guard, which runs the redirect's rules, is not written while those are unknown. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { tunnelGuardTable } from '../../../../src/core/kernel/tables/tunnel-guard.ts'
import { createStateMachine } from '../../../../src/features/names/core/names.ts'
import { dnsRedirectTable } from '../../../../src/features/names/core/table.ts'
import { TestCluster } from '../../../core/agent/harness.ts'
import { makeClaim, makeRecord, parseAddressOrThrow, testNode } from '../../../core/fixtures.ts'

const far = testNode(300)
const farRecord = far.signer(
  makeRecord(far, {
    claims: [makeClaim('172.16.20.0/22')],
    nextHops: [parseAddressOrThrow('10.9.0.1')],
    tunnel: { port: 4790, isUsedOnLan: false, hasGateway: true },
  }),
)

function startWithTunnel() {
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), {
    tunnel: { device: 'starling-x', id: 83, port: 4790, isUsedOnLan: false },
    stateMachines: [createStateMachine],
    featureTables: [dnsRedirectTable],
  })
  host.receive(farRecord)
  cluster.advance(2_000)
  return { cluster, host }
}

function restartWithTunnel() {
  const { cluster, host } = startWithTunnel()
  const before = host.desiredStates(tunnelGuardTable).length
  host.restart().receive(farRecord)
  cluster.advance(3_000)
  const isGuardWritten = () => host.desiredStates(tunnelGuardTable).length > before
  assert.ok(!isGuardWritten())
  return { cluster, host, isGuardWritten }
}

describe("the tunnel's guard", () => {
  it('does not wait for the resolver at the first start', () => {
    assert.ok(startWithTunnel().host.kernel.firewall.guard)
  })

  it('is written after a restart as soon as the resolver is known', () => {
    const { cluster, host, isGuardWritten } = restartWithTunnel()
    host.push({ type: 'dns-listeners-changed', listeners: [] })
    cluster.settle()
    assert.ok(isGuardWritten())
  })

  it('keeps the host from counting as converged while it waits', () => {
    const { cluster, host } = restartWithTunnel()
    assert.ok(!host.agent.view().convergence.converged)
    cluster.advance(3_000)
    assert.ok(host.agent.view().convergence.converged)
  })

  it('waits only a few seconds for a resolver that never becomes known', () => {
    const { cluster, isGuardWritten } = restartWithTunnel()
    cluster.advance(3_000)
    assert.ok(isGuardWritten())
  })
})
