/** Tests who owns single addresses: only the holder of their subnet can say so. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { AddressOwnerIndex } from '../../../src/core/claims/address-owner-index.ts'
import { packAddresses } from '../../../src/core/ip/address-list.ts'
import type { Prefix } from '../../../src/core/ip/prefix.ts'
import {
  makeClaim,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  nodesInIdOrder,
  parseAddressOrThrow,
  parsePrefixOrThrow,
} from '../fixtures.ts'

const [self, low, high, holder] = nodesInIdOrder(4) as [
  NodeFixture,
  NodeFixture,
  NodeFixture,
  NodeFixture,
]
const subnet = parsePrefixOrThrow('172.16.0.0/22')
const kept = parsePrefixOrThrow('172.16.0.5/32')
const list = (...texts: string[]) => packAddresses(subnet, texts.map(parseAddressOrThrow))

const isOurs = (prefix: Prefix) => prefix.length === 22

const keeps = (...texts: string[]) => makeRecord(self, { claims: [], kept: [list(...texts)] })
const awards = (node: NodeFixture, ...texts: string[]) =>
  makeRecord(holder, {
    claims: [makeClaim(subnet.text, { state: 'confirmed' })],
    awarded: [{ node: node.id, ...list(...texts) }],
  })

describe('the node that keeps an address', () => {
  it("is unknown without the holder's word, except to itself", () => {
    const keepers = new AddressOwnerIndex(isOurs)
    keepers.update(low.id, keeps('172.16.0.5'))
    assert.equal(keepers.resolveOwner(kept, holder.id, self.id), undefined)
    assert.equal(keepers.resolveOwner(kept, holder.id, low.id), low.id)
  })

  it('is the one that the holder names, if that node keeps it', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    keepers.update(low.id, keeps('172.16.0.5'))
    keepers.update(high.id, keeps('172.16.0.5', '172.16.0.6'))
    keepers.update(holder.id, awards(high, '172.16.0.5'))
    for (const reader of [self, low, high])
      assert.equal(keepers.resolveOwner(kept, holder.id, reader.id), high.id)
    keepers.update(high.id, keeps('172.16.0.6'))
    for (const reader of [self, low, high])
      assert.equal(keepers.resolveOwner(kept, holder.id, reader.id), undefined)
  })

  it('is nobody if the holder has the address itself', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    keepers.update(low.id, keeps('172.16.0.5'))
    keepers.update(holder.id, awards(holder, '172.16.0.5'))
    assert.equal(keepers.resolveOwner(kept, holder.id, low.id), undefined)
    assert.equal(keepers.ownerChosenBy(parseAddressOrThrow('172.16.0.5'), holder.id), holder.id)
  })

  it('is named by nobody but the holder', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    keepers.update(low.id, { ...keeps('172.16.0.5'), awarded: awards(low, '172.16.0.5').awarded })
    assert.equal(keepers.resolveOwner(kept, holder.id, self.id), undefined)
  })

  it('is the lowest of those that keep it while nobody holds the subnet', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    keepers.update(high.id, keeps('172.16.0.5'))
    assert.equal(keepers.resolveOwner(kept, undefined, self.id), high.id)
    keepers.update(low.id, keeps('172.16.0.5'))
    assert.equal(keepers.resolveOwner(kept, undefined, self.id), low.id)
  })

  it('is the lowest of them if the holder named none before its host was gone', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    for (const node of [low, high]) keepers.update(node.id, keeps('172.16.0.5'))
    assert.equal(keepers.resolveOwner(kept, holder.id, self.id, true), low.id)
    keepers.update(holder.id, awards(high, '172.16.0.5'))
    assert.equal(keepers.resolveOwner(kept, holder.id, self.id, true), high.id)
  })

  it('changes with each entry, and silent nodes are forgotten', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    const texts = (touched: readonly { text: string }[]) => touched.map(({ text }) => text).sort()
    assert.deepEqual(texts(keepers.update(low.id, keeps('172.16.0.5'))), ['172.16.0.5'])
    assert.deepEqual(texts(keepers.update(low.id, keeps('172.16.0.6'))), [
      '172.16.0.5',
      '172.16.0.6',
    ])
    assert.deepEqual(texts(keepers.update(holder.id, awards(low, '172.16.0.6'))), ['172.16.0.6'])
    assert.deepEqual(texts(keepers.update(low.id, undefined)), ['172.16.0.6'])
    keepers.update(holder.id, undefined)
    assert.ok(keepers.isEmpty)
    assert.deepEqual(keepers.update(holder.id, undefined), [])
  })

  it('is the one that the last holder named, after that has ended and while nobody holds the subnet', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    keepers.update(low.id, keeps('172.16.0.5'))
    keepers.update(high.id, keeps('172.16.0.5'))
    const published = awards(high, '172.16.0.5')
    keepers.update(holder.id, published)
    keepers.update(holder.id, makeTombstone(published))
    assert.equal(keepers.resolveOwner(kept, undefined, self.id), high.id)
    assert.equal(keepers.ownerChosenByDeparted(parseAddressOrThrow('172.16.0.5')), high.id)
  })

  it('is nobody if the address is in no subnet of ours, or its node does not claim it', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    const wide = packAddresses(parsePrefixOrThrow('172.16.0.0/12'), [
      parseAddressOrThrow('172.16.0.5'),
    ])
    keepers.update(low.id, makeRecord(low, { claims: [], kept: [wide] }))
    assert.equal(keepers.resolveOwner(kept, undefined, self.id), undefined)
    keepers.update(low.id, keeps('172.16.0.5'))
    keepers.update(high.id, { ...awards(low, '172.16.0.5'), claims: [] })
    assert.equal(keepers.ownerChosenBy(parseAddressOrThrow('172.16.0.5'), high.id), undefined)
  })

  it('depends on the entries alone, in any order', () => {
    const nodes = nodesInIdOrder(300)
    const words = nodes.map((node, at): [NodeFixture, string] => [
      node,
      `172.16.0.${2 + (at % 200)}`,
    ])
    const results = [words, words.toReversed()].map((order) => {
      const keepers = new AddressOwnerIndex(isOurs)
      for (const [node, text] of order) keepers.update(node.id, keeps(text))
      return [...keepers.keptAddressesIn(subnet)]
        .map(({ node, address }) => `${node} ${address.text}`)
        .sort()
    })
    assert.deepEqual(results[0], results[1])
    assert.equal(results[0]?.length, 256)
  })

  it('changes nothing when a node repeats itself', () => {
    const keepers = new AddressOwnerIndex(isOurs)
    keepers.update(low.id, keeps('172.16.0.5'))
    keepers.update(holder.id, awards(low, '172.16.0.5'))
    assert.deepEqual(keepers.update(low.id, keeps('172.16.0.5')), [])
    assert.deepEqual(keepers.update(holder.id, awards(low, '172.16.0.5')), [])
  })
})
