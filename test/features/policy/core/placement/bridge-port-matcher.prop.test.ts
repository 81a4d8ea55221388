/** Tests that a placement which follows changes equals one that is made afresh. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ContainerLeases, Lease } from '../../../../../src/core/addresses/lease.ts'
import {
  type ContainerNetworkPolicy,
  unrestrictedPolicy,
} from '../../../../../src/features/policy/core/allowed/network-policy.ts'
import { BridgePortMatcher } from '../../../../../src/features/policy/core/placement/bridge-port-matcher.ts'
import type { ObservedBridgePort } from '../../../../../src/features/policy/core/placement/bridge-ports.ts'
import { parseAddressOrThrow, parsePrefixOrThrow } from '../../../../core/fixtures.ts'
import { fc } from '../../../../seed.ts'

const slots = [1, 2, 3, 4, 5]
const slot = fc.constantFrom(...slots)
const mac = fc.constantFrom('a', 'b')

const change = fc.oneof(
  fc.record({ type: fc.constant('lease'), slot, port: fc.option(slot), isReused: fc.boolean() }),
  fc.record({
    type: fc.constant('classify'),
    slot,
    kind: fc.constantFrom('plain', 'blocks', 'wrong'),
  }),
  fc.record({
    type: fc.constant('port'),
    slot,
    mac,
    isVeth: fc.boolean(),
    hasSibling: fc.boolean(),
  }),
  fc.record({ type: fc.constantFrom('release', 'unplug', 'spread'), slot }),
)

const leaseOf = (last: number, port: number | null, isReused: boolean): Lease => ({
  attachment: { door: 'cni', network: '', id: `${last}`, ifname: '' },
  address: parseAddressOrThrow(`10.0.0.${last}`),
  subnet: parsePrefixOrThrow('10.0.0.0/24'),
  name: '',
  sinceMs: 0,
  seenBy: '',
  mac: 'a',
  witness: { bootId: '', path: '', inode: '' },
  ...(port && { port: { name: `veth${port}`, mac: 'a' } }),
  ...(isReused && { former: { identity: 'other', releasedAtMs: 0 } }),
})

const isolationOf = (kind: string): ContainerNetworkPolicy => ({
  name: kind,
  identity: kind,
  ingress: {
    rules: kind === 'blocks' ? [{ peers: [{ kind, blocks: [] }], ports: 'all', by: '' }] : [],
    reason: '',
  },
  egress: unrestrictedPolicy(''),
  ...(kind === 'wrong' && { mistake: 'wrong' }),
})

const resultOf = (portMatcher: BridgePortMatcher) => ({
  containers: portMatcher.containers,
  unsettled: [...portMatcher.unsettled],
  otherPorts: portMatcher.otherPorts,
  hasBlocks: portMatcher.hasIpBlockRules,
  byAddress: slots.map((last) => portMatcher.containerAt(`10.0.0.${last}`)),
})

test('the placement equals the one made afresh, whatever changes between two updates', () => {
  fc.assert(
    fc.property(fc.array(fc.array(change, { maxLength: 3 }), { size: 'medium' }), (rounds) => {
      const containers = new Map<number, readonly [ContainerLeases, ContainerNetworkPolicy]>()
      const ports = new Map<number, ObservedBridgePort>()
      let hasSpread = false
      const create = () =>
        new BridgePortMatcher(
          {
            update: () => undefined,
            blockedUntil: ([{ former }]) => (former && !hasSpread ? 1 : undefined),
          },
          { dueBy: () => undefined },
        )
      const followed = create()
      for (const changes of rounds) {
        for (const each of changes) {
          const { slot: at } = each
          const [leases, isolation = isolationOf('plain')] = containers.get(at) ?? []
          if (each.type === 'lease')
            containers.set(at, [[leaseOf(at, each.port, each.isReused)], isolation])
          if (each.type === 'classify' && leases)
            containers.set(at, [leases, isolationOf(each.kind)])
          if (each.type === 'port') {
            const siblings = each.hasSibling ? ['side'] : []
            ports.set(at, { name: `veth${at}`, mac: each.mac, isVeth: each.isVeth, siblings })
          }
          if (each.type === 'release') containers.delete(at)
          if (each.type === 'unplug') ports.delete(at)
          if (each.type === 'spread') hasSpread = true
        }
        const all = slots.map((at) => containers.get(at)).filter((each) => each !== undefined)
        const attached = all.map(([leases]) => leases)
        const isolations = all.map(([, isolation]) => isolation)
        const fresh = create()
        for (const portMatcher of [followed, fresh]) portMatcher.updatePorts([...ports.values()])
        assert.ok(followed.mayLackPorts(attached) || !fresh.mayLackPorts(attached))
        for (const portMatcher of [followed, fresh]) portMatcher.update(attached, isolations)
        assert.deepEqual(resultOf(followed), resultOf(fresh))
      }
    }),
    { numRuns: 500 },
  )
})
