/** Whatever happened to the records: the derived state is the same as if all records were new. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import { TrustStore } from '../../../src/core/admission/trust-store.ts'
import { ClusterState } from '../../../src/core/claims/cluster-state.ts'
import { packAddresses } from '../../../src/core/ip/address-list.ts'
import { type Prefix, singleAddressPrefix } from '../../../src/core/ip/prefix.ts'
import { ConnectedPeers } from '../../../src/core/records/connected-peers.ts'
import type { NodeRecord, SignedEntry } from '../../../src/core/records/record.ts'
import { RecordMap } from '../../../src/core/records/record-map.ts'
import { AgentContext } from '../../../src/core/step/agent-context.ts'
import type { CoreConfig } from '../../../src/core/vocabulary/config.ts'
import { fc } from '../../seed.ts'
import {
  certificateFor,
  configRequiringCertificates,
  makeRevocation,
} from '../admission/operator.ts'
import { plainObjectArbitrary } from '../arbitraries.ts'
import {
  makeClaim,
  makeCoreConfig,
  makeRecord,
  makeTombstone,
  type NodeFixture,
  parseAddressOrThrow,
  parsePrefixOrThrow,
  testNode,
} from '../fixtures.ts'

const subnets = ['172.16.0.0/22', '172.16.4.0/22', '172.16.0.0/21'].map(parsePrefixOrThrow)
const extras = ['10.1.0.0/16', '10.1.2.0/24', '10.0.0.0/8', '172.16.4.0/24'].map(parsePrefixOrThrow)
const addresses = ['172.16.0.9', '172.16.4.9'].map(parseAddressOrThrow)
const nodes = [1, 2, 3, 4, 5, 6].map(testNode)
const tombstoneMs = 100

const config: CoreConfig = {
  ...makeCoreConfig(testNode(9)),
  ...configRequiringCertificates(certificateFor(testNode(9))),
  // This excludes what the node has observed itself, which depends on time and not on the records.
  timing: { ...makeCoreConfig(testNode(9)).timing, tenureMs: Number.POSITIVE_INFINITY },
}

/** The state that an agent derives from records. Its limits are low, so that some records give way to others. */
class Derived {
  readonly context = new AgentContext(config, () => 0, 0, new Map())
  readonly trust: TrustStore
  readonly records: RecordMap
  readonly cluster: ClusterState

  constructor(credentials: readonly Uint8Array[] = [], records?: RecordMap) {
    const own = { entry: undefined, incarnation: 0, announced: [], gateways: [], credentials }
    const limits = {
      nodes: 4,
      tombstones: 2,
      isPoolSubnet: (prefix: Prefix) => prefix.length === 22,
    }
    this.trust = new TrustStore(config, own)
    this.records =
      records ??
      new RecordMap(tombstoneMs, limits, (change) => this.cluster.handleRecordChange(change))
    this.cluster = new ClusterState(
      this.context,
      this.records,
      this.trust,
      new ConnectedPeers(),
      () => false,
    )
  }

  receive(entry: SignedEntry): void {
    const { origin, kind } = entry.body
    const isRefused = this.trust.reasonToRefuseEntry(entry.body, tombstoneMs, this.context.wallMs)
    const hasRoom = this.records.get(origin) || this.records.hasRoom(kind)
    if (isRefused || !hasRoom) return
    this.records.merge({ entry, remainMs: tombstoneMs }, this.context.now)
  }

  pass(ms: number): void {
    this.context.now += ms
    this.records.removeExpiredTombstones(this.context.now)
  }

  revoke(node: NodeFixture, serial: number): void {
    this.trust.storeCredential(makeRevocation(node, serial))
    this.cluster.reevaluateHolders(this.trust.pinnedSubnets)
    const { body } = this.records.get(node.id) ?? {}
    if (body && this.trust.reasonToRefuseEntry(body, 1, this.context.wallMs))
      this.records.forget(node.id)
  }

  get facts(): unknown {
    const { cluster, trust, records } = this
    const all = [...subnets, ...extras, ...addresses.map(singleAddressPrefix)]
    return {
      excluding: records.recordsWithExclusions().map(({ origin }) => origin),
      members: records.members,
      prefixes: all.map((prefix) => {
        const { winner, announcers, keptAddressOwner } = cluster.claimsAndAnnouncersOf(prefix)
        const broader = [...cluster.enclosingAnnouncements(prefix)]
        return {
          prefix: prefix.text,
          standings: cluster.ownership.rankedClaims(prefix),
          winner,
          announcers: [...announcers].sort(),
          keepers: [true, false].map((isGone) =>
            keptAddressOwner({ self: config.self, isGone: () => isGone }),
          ),
          holder: cluster.holder(prefix)?.origin,
          broader: broader.map((each) => [each.prefix.text, [...each.nodes].sort()]),
          pinnedTo: trust.assigneeOf(prefix),
        }
      }),
      formerAwardees: addresses.map((address) =>
        cluster.keptAddressOwners.ownerChosenByDeparted(address),
      ),
    }
  }
}

const node = fc.constantFrom(...nodes)
const serial = fc.integer({ min: 1, max: 3 })

const record: fc.Arbitrary<SignedEntry<NodeRecord>> = plainObjectArbitrary({
  node,
  seqno: fc.integer({ min: 1, max: 9 }),
  claimed: fc.constantFrom(...subnets),
  fence: fc.integer({ min: 0, max: 1 }),
  extras: fc.uniqueArray(fc.constantFrom(...extras), { maxLength: 2 }),
  kept: fc.uniqueArray(fc.constantFrom(...addresses), { maxLength: 1 }),
  awardee: fc.option(node),
  witnessed: fc.option(node),
  isPinned: fc.boolean(),
  serial,
}).map((published) => {
  const { claimed, awardee, witnessed } = published
  const inside = addresses.slice(claimed.text === '172.16.4.0/22' ? 1 : 0).slice(0, 1)
  return published.node.signer(
    makeRecord(published.node, {
      version: { incarnation: 1, seqno: published.seqno },
      claims: [makeClaim(claimed.text, { fence: published.fence })],
      extras: published.extras,
      kept: published.kept.map((address) => packAddresses(subnetOf(address.text), [address])),
      awarded: awardee ? [{ ...packAddresses(claimed, inside), node: awardee.id }] : [],
      witnessed: witnessed ? [{ prefix: claimed, holder: witnessed.id }] : [],
      certificate: certificateFor(published.node, {
        serial: published.serial,
        announce: [parsePrefixOrThrow('0.0.0.0/0')],
        pinned: published.isPinned ? [claimed] : [],
      }),
    }),
  )
})

const subnetOf = (address: string): Prefix =>
  parsePrefixOrThrow(address.startsWith('172.16.0') ? '172.16.0.0/22' : '172.16.4.0/22')

const change = fc.oneof(
  { weight: 6, arbitrary: record.map((entry) => (to: Derived) => to.receive(entry)) },
  {
    weight: 2,
    arbitrary: record.map(({ body }) => (to: Derived) => {
      const known = to.records.record(body.origin) ?? body
      const { certificate = new Uint8Array() } = known
      const ender = nodes.find(({ id }) => id === body.origin)
      to.receive((ender ?? testNode(1)).signer({ ...makeTombstone(known), certificate }))
    }),
  },
  { weight: 1, arbitrary: fc.constant((to: Derived) => to.pass(tombstoneMs)) },
  {
    weight: 1,
    arbitrary: fc.tuple(node, serial).map((out) => (to: Derived) => to.revoke(...out)),
  },
)

it('the derived state depends only on the records, and not on their history', () => {
  fc.assert(
    fc.property(fc.array(change, { maxLength: 40 }), (changes) => {
      const grown = new Derived()
      for (const apply of changes) {
        apply(grown)
        grown.cluster.flush()
      }
      const afresh = new Derived(grown.trust.credentials, grown.records)
      for (const after of grown.records.entries()) {
        const node = after.body.origin
        afresh.cluster.handleRecordChange({
          node,
          before: undefined,
          after,
          fences: [],
          sender: undefined,
        })
      }
      afresh.cluster.flush()
      assert.deepEqual(grown.facts, afresh.facts)
    }),
    { numRuns: 1_000 },
  )
})
