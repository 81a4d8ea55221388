/**
 * Simulates a rolling update on one host, and bounds how long the others go on calling each container that stops.
 * Messages take 1 to 5 ms. `HOSTS` sets the size of the cluster, and the simulator's memory grows with its square.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SimulatedHost } from '../../../simulations/sim/host.ts'
import { leaseRequest } from '../../../simulations/sim/lease-requests.ts'
import { startSettledCluster } from '../../../simulations/sim/propagation.ts'
import { containerDnsNames } from '../../../src/core/addresses/dns-names.ts'
import type { Lease } from '../../../src/core/addresses/lease.ts'
import { createStateMachine as createNames } from '../../../src/features/names/core/names.ts'
import { servicesFeatureFactory } from '../../../src/features/services/core/services.ts'

const hosts = Number(process.env.HOSTS ?? 48)
const services = 12
const everyMs = 2_000
const stepMs = 5
const timeoutMs = 60_000

test(`each stop of a rolling update reaches the last of ${hosts} hosts within 500 ms`, (t) => {
  const stateMachines = [servicesFeatureFactory({ mac: '', absent: [] }), createNames]
  const cluster = startSettledCluster({ nodes: hosts, stateMachines })
  const { world } = cluster
  const host = cluster.host(hosts - 1)
  const callers = (service: number, { address }: Lease): SimulatedHost[] =>
    cluster.hosts.filter(({ agent }) => {
      const view = agent?.view()
      const [called] = view?.services?.addressesOf(`s${service}.shop`) ?? []
      return (
        called && view?.translationOf?.(called)?.targets.some(({ text }) => text === address.text)
      )
    })
  const run = (service: number, generation: number): Lease => {
    const name = `shop-s${service}-${generation}`
    const labels = [['starling.address', 'auto'] as const]
    const workload = {
      name,
      aliases: [`s${service}`],
      project: 'shop',
      service: `s${service}`,
      labels,
    }
    const request = { ...leaseRequest(name), naming: containerDnsNames(workload), workload }
    host.command({ type: 'allocate', request })
    world.runFor(100)
    const [lease] = host.agent?.view().ipam.of(request.attachment) ?? []
    assert.ok(lease, 'the container gets an address')
    return lease
  }
  const leases = Array.from({ length: services }, (_, service) => run(service, 1))
  // Until it has closed the connections of the start, the seed is a shortcut between all hosts.
  world.runFor(45_000)
  const takenMs = leases.map((lease, service) => {
    const startedAt = world.now
    assert.equal(callers(service, lease).length, hosts, 'every host calls the container')
    run(service, 2)
    const { attachment, address, workload } = lease
    const stoppedAt = world.now
    const details = { workload: { ...workload, state: 'stopping' as const } }
    host.command({ type: 'describe', attachment, address, details })
    world.runUntil(() => callers(service, lease).length === 0, {
      withinMs: timeoutMs,
      everyMs: stepMs,
    })
    const tookMs = Math.round(world.now - stoppedAt)
    world.runFor(Math.max(0, stoppedAt + 1_000 - world.now))
    host.command({ type: 'release', attachment, address: undefined })
    world.runFor(Math.max(0, startedAt + everyMs - world.now))
    return tookMs
  })
  const summary = `milliseconds for each stop: ${takenMs.join(' ')}`
  t.diagnostic(summary)
  assert.ok(Math.max(...takenMs) <= 500, summary)
  assert.deepEqual(cluster.violations, [])
})
