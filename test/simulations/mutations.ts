/** Lists one possible fault of the core for each checker: the right code, and the wrong code. */

export interface Mutation {
  /** This checker must find it. */
  readonly checker: string
  readonly scenario: string
  readonly nodes?: number
  readonly seed?: number
  readonly changes: readonly {
    readonly file: string
    readonly from: string
    readonly to: string
  }[]
}

const one = (file: string, from: string, to: string) => [{ file, from, to }]

export const mutations: Readonly<Record<string, Mutation>> = {
  'one node hears of no end': {
    checker: 'agreement',
    scenario: 'leave-and-rejoin',
    changes: one(
      'src/core/gossip/receiver.ts',
      'this.#context.isSigned && admission.refuses(body, remainMs)',
      "this.#context.config.name.endsWith('1') && body.kind === 'tombstone' && 'revoked'",
    ),
  },
  'a lost claim is kept': {
    checker: 'uniqueness',
    scenario: 'join-two-halves',
    changes: one(
      'src/core/claims/claimant.ts',
      "if (isLost && claim.state === 'confirmed') {",
      "if (isLost && claim.state === 'tentative') {",
    ),
  },
  'nothing confirms': {
    checker: 'claiming',
    scenario: 'cold-start',
    changes: one(
      'src/core/claims/claimant.ts',
      '? false : this.#confirm(own)',
      '? false : this.#confirm(own) && false',
    ),
  },
  'routes to hosts that are gone stay': {
    checker: 'convergence',
    scenario: 'hosts-die',
    changes: one(
      'src/core/liveness/observations.ts',
      "liveness === 'host-down' ||",
      "liveness === 'suspect' ||",
    ),
  },
  'new names are not published': {
    checker: 'names',
    scenario: 'small-subnets',
    nodes: 4,
    changes: one('src/features/names/core/names.ts', "this.#context.wake('record')", ''),
  },
  'an alien in the way is replaced': {
    checker: 'aliens',
    scenario: 'aliens',
    changes: [
      {
        file: 'src/core/kernel/kernel-routes.ts',
        from: 'if (wanted && !fib.alien(key)) {',
        to: "if (wanted && fib.alien(key)) changes.push({ type: 'remove', key })\n  if (wanted) {",
      },
      {
        file: 'simulations/sim/kernel.ts',
        from: "if (!found?.owned) return ['absent', 'ESRCH']",
        to: "if (!found) return ['absent', 'ESRCH']",
      },
    ],
  },
  'a subnet is given up as time passes': {
    checker: 'no-theft',
    scenario: 'cold-start',
    // These nodes never settle, and each additional one makes all of them publish more.
    nodes: 3,
    changes: one(
      'src/core/claims/claimant.ts',
      'const isLost = winner !== undefined && winner !== this.#context.config.self',
      'const isLost = winner !== undefined && this.#context.now - this.#context.startedAt > 1_000',
    ),
  },
  'fences protect nobody': {
    checker: 'no-theft',
    scenario: 'forgotten',
    changes: [
      {
        file: 'src/core/claims/ownership.ts',
        from: 'isFenced: fence < rules.fenceOf(prefix),',
        to: 'isFenced: false,',
      },
      {
        file: 'src/core/claims/tenure.ts',
        from: 'return isOpen && !this.#isOverruled(prefix, origin, now)',
        to: 'return false',
      },
    ],
  },
  'tombstones are never forgotten': {
    checker: 'scenario',
    scenario: 'come-and-go',
    changes: one(
      'src/core/records/record-map.ts',
      'now + Math.min(remainMs, this.#tombstoneMs)',
      'now + 1e12',
    ),
  },
  'each comparison is a publication': {
    checker: 'quiet',
    scenario: 'cold-start',
    changes: one(
      'src/core/agent.ts',
      'return this.#comparison.compare()',
      'this.#publisher.soon()\n        return this.#comparison.compare()',
    ),
  },
  'leases are not read back': {
    checker: 'durable',
    scenario: 'small-subnets',
    changes: [
      ...one(
        'src/core/addresses/ipam.ts',
        'for (const lease of leases) this.#book.hold(lease)',
        'void leases',
      ),
      // The search would find the containers again.
      ...one('src/core/addresses/unleased.ts', 'found.length > 0', 'false'),
    ],
  },
  'an address is answered before it is durable': {
    checker: 'durable',
    scenario: 'small-subnets',
    changes: one(
      'src/core/addresses/ipam.ts',
      'this.#writes.add(changes, { waiting, attachments: [key], holds, done, undo })',
      'this.#writes.answer(id, granted(holds))\n    this.#writes.add(changes, { attachments: [key], holds, done, undo })',
    ),
  },
  'what others say is altered': {
    checker: 'authentic',
    scenario: 'insider',
    nodes: 4,
    changes: one(
      'src/core/records/record-map.ts',
      'this.#entries.set(node, after)',
      "this.#entries.set(node, { ...after, body: { ...after.body, ...(after.body.kind === 'record' ? { name: 'x' } : {}) } } as Entry)",
    ),
  },
  'a claim is believed what it says of itself': {
    checker: 'theft',
    scenario: 'insider',
    nodes: 4,
    changes: one(
      'src/core/claims/tenure.ts',
      'if (seat?.holder !== origin || now - seat.since < this.#tenureMs) return false',
      'if (seat?.holder !== origin || now - seat.since < 1e12) return false',
    ),
  },
  'a start begins with the last incarnation': {
    checker: 'versions',
    scenario: 'crash-restart',
    changes: one(
      'src/core/records/own-record.ts',
      'Math.max(incarnation, entry?.body.version.incarnation ?? 0) + 1',
      'entry?.body.version.incarnation ?? 1',
    ),
  },
  'routes are removed before in-sync': {
    checker: 'in-sync-gate',
    scenario: 'crash-restart',
    changes: one(
      'src/core/host/router.ts',
      "this.mode === 'held' ? 'held' : 'allowed'",
      "'allowed'",
    ),
  },
  'a failed check counts as absence': {
    checker: 'traffic',
    scenario: 'ports-fail',
    changes: one('src/core/host/reconciler.ts', "isAbsent ? 'absent' : 'unknown'", "'absent'"),
  },
  'routes are removed before the uplink is known': {
    checker: 'traffic',
    scenario: 'ports-fail',
    changes: one('src/core/paths/review.ts', '!(here || isPlain)', 'false'),
  },
  'the kill switch covers nothing': {
    checker: 'no-plaintext',
    scenario: 'nat-sites',
    changes: one(
      'src/core/host/kill-switch.ts',
      '{ covered, pools, aliens,',
      '{ covered: [], pools: [], aliens,',
    ),
  },
  'a relay is allowed only its own prefixes': {
    checker: 'encrypted-delivery',
    scenario: 'nat-sites',
    changes: one(
      'src/core/host/wireguard-device.ts',
      'carried.get(publicKey)?.flatMap(({ prefixes }) => prefixes) ?? []',
      'own.flatMap(routedBy)',
    ),
  },
  'everybody is wanted': {
    checker: 'few-connections',
    scenario: 'cold-start',
    nodes: 36,
    changes: one(
      'src/core/gossip/overlay.ts',
      'export const fullMeshMax = 32',
      'export const fullMeshMax = 4_096',
    ),
  },
  'nobody says that it agrees': {
    checker: 'truth',
    scenario: 'cold-start',
    changes: one(
      'src/core/agent-view.ts',
      'peers.ids().every((peer) => comparison.agrees(peer))',
      'false',
    ),
  },
  'what a container has is left to another one': {
    checker: 'leases-live',
    scenario: 'leases-outlive-a-partition',
    nodes: 4,
    changes: one(
      'src/core/addresses/kept.ts',
      'if (ipam.isTaken(address)) return',
      'if (ipam.isTaken(address) && self.length < 9) return',
    ),
  },
  'who answers an eviction ends': {
    checker: 'running',
    scenario: 'gone-for-long',
    changes: one(
      'src/core/gossip/publisher.ts',
      'if (!isInSync || this.#context.isDue',
      "this.#context.emit({ type: 'stop', exitCode: 1 })\n    if (!isInSync || this.#context.isDue",
    ),
  },
  'a word of another node is too much': {
    checker: 'total',
    scenario: 'cold-start',
    changes: one(
      'src/core/gossip/receiver.ts',
      'const node = body.origin\n    if (node ===',
      "const node = body.origin\n    if (body.kind === 'record' && body.name === 'host-002') throw new Error('too much')\n    if (node ===",
    ),
  },
  'a failed dial back is not repeated': {
    checker: 'afresh',
    scenario: 'storm',
    nodes: 4,
    seed: 10,
    changes: one(
      'src/core/paths/nat/dial-backs.ts',
      'minMs: 15_000, maxMs: 300_000',
      'minMs: 1e9, maxMs: 1e9',
    ),
  },
  'a presumption of NAT is not reviewed': {
    checker: 'afresh',
    scenario: 'storm',
    nodes: 4,
    seed: 36,
    changes: one('src/core/paths/nat/nat-detection.ts', 'reviewMs = 20_000', 'reviewMs = 1e9'),
  },
  'a node with a late seed is alone': {
    checker: 'afresh',
    scenario: 'storm',
    nodes: 4,
    seed: 142,
    changes: [
      ...one('src/core/gossip/joining.ts', "'timeout' && this.#peers.size === 0", "'timeout'"),
      ...one('src/core/gossip/joining.ts', '#hasWaitedForPeer = false', '#hasWaitedForPeer = true'),
    ],
  },
  "decrypted packets follow another program's rule": {
    checker: 'no-plaintext',
    scenario: 'storm',
    nodes: 4,
    seed: 23,
    changes: one('src/core/host/kill-switch.ts', 'deliveries = [...sources, ', 'deliveries = ['),
  },
}
