import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { pairPoolsWithSubnetLengths } from '../../../src/config/derived.ts'
import { type Prefix, parsePrefix } from '../../../src/core/ip/prefix.ts'
import {
  choosePodSubnetSize,
  chooseUnusedPodNetwork,
  guessPodNetwork,
} from '../../../src/features/kubernetes/pod-network.ts'

const prefixes = (text: string) => text.split(' ').flatMap((each) => parsePrefix(each) ?? [])
const textOf = (all: readonly Prefix[]) => all.map(({ text }) => text).join(' ')
const node = (subnets: string, podsMax = 110, address = '10.0.1.70') => ({
  subnets: prefixes(subnets),
  podsMax,
  addresses: [address],
})

describe('the pool of a new installation', () => {
  it('contains all podCIDRs', () => {
    assert.equal(
      textOf(guessPodNetwork([node('10.244.3.0/24 fd00:1:0:3::/64'), node('')])),
      '10.244.0.0/16 fd00:1::/48',
    )
    assert.equal(
      textOf(guessPodNetwork([node('10.244.3.0/24'), node('10.246.0.0/24')])),
      '10.244.0.0/14',
    )
    assert.deepEqual(guessPodNetwork([node('')]), [])
  })

  it('avoids Nodes and Services', () => {
    const chosen = (address: string, service: string) =>
      textOf(chooseUnusedPodNetwork(prefixes('172.16.0.0/12'), [node('', 110, address)], service))
    assert.equal(chosen('10.0.1.70', '10.96.0.1'), '172.16.0.0/12')
    assert.equal(chosen('172.31.0.5', '10.96.0.1'), '10.48.0.0/12')
    assert.equal(chosen('10.48.0.5', '172.20.0.1'), '10.112.0.0/12')
  })

  for (const [pool, assigned, pods, length] of [
    ['10.244.0.0/16', '', 110, 24],
    ['10.244.0.0/16', '10.244.1.0/25', 110, 25],
    ['10.244.0.0/16', '10.244.1.0/26', 110, 25],
    ['10.244.0.0/16', '10.244.1.0/24', 253, 24],
    ['10.244.0.0/16', '10.244.1.0/24', 254, 23],
    ['172.16.0.0/12', '10.244.1.0/24', 110, 22],
    ['10.244.0.0/24', '', 110, 25],
  ] as const) {
    it(`${pool} has /${length} for ${pods} Pods and podCIDR "${assigned}"`, () => {
      const lengths = pairPoolsWithSubnetLengths(prefixes(pool), []).map(
        (each) => choosePodSubnetSize(each, [node(assigned, pods)]).subnetLength,
      )
      assert.deepEqual(lengths, [length])
    })
  }
})
