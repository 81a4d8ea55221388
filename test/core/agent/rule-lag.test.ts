/** Tests that a node converges only once each part of its firewall names every prefix that it routes. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Prefix } from '../../../src/core/ip/prefix.ts'
import { killSwitchTable } from '../../../src/core/kernel/tables/kill-switch.ts'
import { masqueradeTable } from '../../../src/core/kernel/tables/masquerade.ts'
import { tunnelGuardTable } from '../../../src/core/kernel/tables/tunnel-guard.ts'
import type { NodeRecord } from '../../../src/core/records/record.ts'
import {
  makeClaim,
  makeRecord,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'
import { TestCluster, type TestHost, type TestHostOptions } from './harness.ts'

interface Part {
  readonly options: TestHostOptions
  readonly peer?: Partial<NodeRecord>
  prefixesOf(host: TestHost): readonly Prefix[] | undefined
}

const firewall = { masquerades: false, opensForwarding: false, internalPrefixes: [], accepted: [] }
const wireguard = {
  port: 51_820,
  publicKey: 'key',
  proof: 'proof',
  isRequired: false,
  isRelay: false,
}

const tunnelGuard: Part = {
  options: { tunnel: { device: 'starling-x', id: 83, port: 4790, isUsedOnLan: false } },
  peer: {
    nextHops: [parseAddressOrThrow('10.9.0.1')],
    tunnel: { port: 4790, isUsedOnLan: false, hasGateway: true },
  },
  prefixesOf: (host) => host.desiredStates(tunnelGuardTable).at(-1)?.inside,
}

const parts: Readonly<Record<string, Part>> = {
  'the forward rules': {
    options: { firewall: { ...firewall, opensForwarding: true } },
    prefixesOf: (host) => host.desiredStates('opening').at(-1)?.cluster,
  },
  masquerading: {
    options: { firewall: { ...firewall, masquerades: true } },
    prefixesOf: (host) => host.desiredStates(masqueradeTable).at(-1)?.inside,
  },
  "the tunnel's guard": tunnelGuard,
  'the kill switch': {
    options: {
      wireguardDevice: 'starling-w',
      encryption: { advertised: wireguard, isKeyProven: () => true },
    },
    prefixesOf: (host) => host.desiredStates(killSwitchTable).at(-1)?.inside,
  },
}

for (const [name, { options, peer, prefixesOf }] of Object.entries(parts))
  test(`a node does not converge before it has updated ${name}`, () => {
    const cluster = new TestCluster()
    const host = cluster.startHost(testNode(1), options)
    const other = testNode(2)
    const claims = [makeClaim('172.16.20.0/22')]
    const extras: Prefix[] = []
    const publish = () => {
      const version = { incarnation: 1, seqno: extras.length + 1 }
      host.receive(
        other.signer(makeRecord(other, { ...peer, version, claims, extras: [...extras] })),
      )
    }
    const isKernelEqual = () => host.agent.view().convergence.kernelEqual
    let ticksBehind = 0
    publish()
    cluster.advance(5_000)
    // Every other announcement comes just after a write, and so waits longest for the next one.
    for (const [at, ticks] of [1, 120, 1, 120].entries()) {
      const text = `192.168.${2 * at}.0/24`
      extras.push(parsePrefixOrThrow(text))
      publish()
      for (let tick = 0; tick < ticks; tick += 1) {
        cluster.advance(10)
        const isRouted = host.routes.some((route) => route.startsWith(text))
        if (!isRouted || prefixesOf(host)?.some((each) => each.text === text)) continue
        ticksBehind += 1
        assert.equal(isKernelEqual(), false, text)
      }
    }
    assert.ok(ticksBehind > 0)
    cluster.advance(1_000)
    assert.ok(prefixesOf(host)?.some(({ text }) => text === '192.168.6.0/24'))
    assert.ok(isKernelEqual())
  })

test("the tunnel's guard follows a prefix that has no route, on a host without other rules", () => {
  const cluster = new TestCluster()
  const host = cluster.startHost(testNode(1), tunnelGuard.options)
  const peer = testNode(2)
  const announcer = testNode(3)
  const claims = [makeClaim('172.16.20.0/22')]
  host.receive(peer.signer(makeRecord(peer, { ...tunnelGuard.peer, claims })))
  cluster.advance(7_000)
  // Without a next hop there is no route to write, so no answer of the kernel wakes the firewall.
  for (const [at, extras] of [[parsePrefixOrThrow('192.168.9.0/24')], []].entries()) {
    const version = { incarnation: 1, seqno: at + 1 }
    host.receive(announcer.signer(makeRecord(announcer, { version, nextHops: [], extras })))
    cluster.advance(50)
    assert.equal(
      tunnelGuard.prefixesOf(host)?.some(({ text }) => text === '192.168.9.0/24'),
      extras.length > 0,
    )
    assert.ok(host.agent.view().convergence.kernelEqual)
    cluster.advance(1_000)
  }
})
