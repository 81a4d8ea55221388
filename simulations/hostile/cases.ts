/** Lists the attack test cases. Each names an attack, the cluster setup that it needs, and any checks of its own. */

/** The checks and measurements that a test case can run on the cluster after an attack. */
export interface PostAttackObservations {
  /** Checks that no agent has connected to the attacker's decoy, although a host can. Returns failure messages. */
  checkDecoyIsLeftAlone(): Promise<readonly string[]>
  /** Returns a failure message for each agent that has not banned the sender of forged signatures. */
  checkAttackerBanned(): readonly string[]
  /** Returns the largest number of routes in any honest host's kernel. */
  maxRouteCount(): Promise<number>
  /** Returns the largest number of tombstones that any agent holds. */
  maxTombstoneCount(): Promise<number>
  /** Checks that the most recently added host can leave the cluster. Returns failure messages. */
  checkHostCanLeave(): Promise<readonly string[]>
  /**
   * Checks that the host that was stopped during the attack can leave the cluster and rejoin. Returns failure messages.
   */
  checkLeaveAndRejoin(): Promise<readonly string[]>
  /** Checks that CLI output contains no control or bidirectional characters. Returns failure messages. */
  checkOutputIsPrintable(): Promise<readonly string[]>
  /** Checks that a host whose only seed is the attacker does not claim a subnet. Returns failure messages. */
  checkLoneHostDoesNotClaim(): Promise<readonly string[]>
}

export interface AttackCase {
  readonly name: string
  /**
   * The name of a shared test cluster. Cases with the same `sharedCluster` run one after the other against the same
   * agents.
   */
  readonly sharedCluster?: string
  /** Describes the guarantee that this case tests. */
  readonly guarantee: string
  /** The part of the agent that defends against this attack. */
  readonly defendedBy: 'core' | 'transport'
  /** Whether the cluster has a key, and whether the attacker knows it. */
  readonly key: 'none' | 'stolen' | 'unknown'
  /** Set if the cluster requires certificates. The attacker then gets a join token. */
  readonly requiresCertificates?: true
  /** Set if the attacker only waits for a victim to connect. */
  readonly isPassive?: true
  /** The attack to run, by default `name`. Set it if several cases use the same attack. */
  readonly attack?: string
  /** If set, the agent on the last victim host is stopped before the attack and restarted afterwards. */
  readonly stopsLastVictim?: true
  /**
   * Delays the attack until every host's subnet is protected against rival claims. A host gains that protection by
   * holding its subnet for `tenureMs`, which the test shortens.
   */
  readonly needsProtectedClaims?: true
  /**
   * If set, checks that a new host can join after the attack. The last case on each test cluster always checks this.
   */
  readonly checksNewHostJoins?: true
  /** Permitted memory growth in MiB. */
  readonly growthMbMax?: number
  /** Runs additional checks after the attack, and returns failure messages. */
  readonly check?: (observations: PostAttackObservations) => Promise<readonly string[]>
}

const withoutClusterKey = { key: 'none' } as const
const withUnknownKey = { key: 'unknown' } as const

export const attackCases: readonly AttackCase[] = [
  {
    name: 'extra-inside-another',
    sharedCluster: 'members',
    guarantee: 'an extra inside another host’s subnet, the receiver’s included, becomes no route',
    defendedBy: 'core',
    ...withoutClusterKey,
  },
  {
    name: 'next-hop-inside-another',
    sharedCluster: 'members',
    guarantee: 'a next hop inside another host’s subnet costs that subnet no route',
    defendedBy: 'core',
    ...withoutClusterKey,
  },
  {
    name: 'broad-pool',
    sharedCluster: 'members',
    guarantee: 'a claim from a pool of half of the address space takes nothing from anybody',
    defendedBy: 'core',
    ...withoutClusterKey,
  },
  {
    name: 'fences-over-everything',
    sharedCluster: 'members',
    guarantee: 'a leave with a fence over every address touches no claim, no leave and no eviction',
    defendedBy: 'core',
    checksNewHostJoins: true,
    check: (observations) => observations.checkHostCanLeave(),
    ...withoutClusterKey,
  },
  {
    name: 'pool-excluded',
    sharedCluster: 'members',
    guarantee: 'two nodes that exclude the whole pool keep no newcomer from a subnet',
    defendedBy: 'core',
    ...withoutClusterKey,
  },
  {
    name: 'backdated-claim',
    sharedCluster: 'established',
    guarantee: 'a used claim that says that it is the first of all takes no confirmed subnet',
    defendedBy: 'core',
    needsProtectedClaims: true,
    ...withoutClusterKey,
  },
  {
    name: 'backdated-by-itself',
    sharedCluster: 'established',
    guarantee: 'nor does that of a member which is connected to all',
    defendedBy: 'core',
    needsProtectedClaims: true,
    ...withoutClusterKey,
  },
  {
    name: 'backdated-with-witnesses',
    sharedCluster: 'established',
    guarantee: 'nor does one that fewer than the hosts say to have seen',
    defendedBy: 'core',
    needsProtectedClaims: true,
    ...withoutClusterKey,
  },
  {
    name: 'eviction-of-all',
    sharedCluster: 'established',
    guarantee: 'hosts that are connected to each other are evicted by nobody',
    defendedBy: 'core',
    // This option also makes evictions take effect sooner, which is why this case sets it.
    needsProtectedClaims: true,
    ...withoutClusterKey,
  },
  {
    name: 'fenced-and-taken',
    sharedCluster: 'established',
    guarantee:
      'a host that is down loses no subnet to who fences it forty times and claims it behind the last fence',
    defendedBy: 'core',
    stopsLastVictim: true,
    needsProtectedClaims: true,
    ...withoutClusterKey,
  },
  {
    name: 'false-eviction',
    sharedCluster: 'absent',
    guarantee: 'a host that was evicted at a version that it never wrote has not been evicted',
    defendedBy: 'core',
    stopsLastVictim: true,
    ...withoutClusterKey,
  },
  {
    name: 'eviction-of-the-absent',
    sharedCluster: 'absent',
    guarantee: 'a host that was evicted while it was down comes back to its subnet',
    defendedBy: 'core',
    stopsLastVictim: true,
    ...withoutClusterKey,
  },
  {
    name: 'high-fences',
    sharedCluster: 'absent',
    guarantee:
      'a host whose subnet was fenced as high as it goes comes back, and can leave and come back again',
    defendedBy: 'core',
    stopsLastVictim: true,
    check: (observations) => observations.checkLeaveAndRejoin(),
    ...withoutClusterKey,
  },
  {
    name: 'many-tombstones',
    sharedCluster: 'many',
    guarantee: '9,000 tombstones of nobody cost neither memory nor the next start',
    // This attack sends 9,000 tombstones. Allow extra memory, because the agent decodes them all and stores 8,192.
    growthMbMax: 150,
    check: async (observations) =>
      (await observations.maxTombstoneCount()) > 100 ? [] : ['the tombstones have not arrived'],
    defendedBy: 'core',
    ...withoutClusterKey,
  },
  {
    name: 'many-identities',
    sharedCluster: 'many',
    guarantee:
      '1,500 identities over one connection cost no host its subnet and no kernel its memory',
    defendedBy: 'core',
    // Allow extra memory. The attack sends 1,500 identities with 12,000 prefixes, and an agent stores a record and
    // routes for about 1,100 of the identities.
    growthMbMax: 200,
    check: async (observations) => {
      const count = await observations.maxRouteCount()
      // This also shows that agents accept the records of the forger, which all these attacks use.
      if (count < 100) return ['the identities have not arrived']
      // The most routes that a kernel should have: the agent's default limit of 4,096 announced prefixes, plus the
      // pool's 1,024 subnets.
      return count > 4_096 + 1_024 ? [`a kernel has ${count} routes`] : []
    },
    ...withoutClusterKey,
  },
  {
    name: 'replayed-records',
    sharedCluster: 'bytes',
    guarantee: 'the same words again and again change nothing',
    defendedBy: 'transport',
    ...withoutClusterKey,
  },
  {
    name: 'strange-names',
    sharedCluster: 'bytes',
    guarantee: 'no name of another node moves an operator’s cursor',
    defendedBy: 'transport',
    check: (observations) => observations.checkOutputIsPrintable(),
    ...withoutClusterKey,
  },
  {
    name: 'addresses-of-a-victim',
    sharedCluster: 'bytes',
    guarantee: 'no record makes agents connect to an address outside of the cluster’s networks',
    defendedBy: 'transport',
    check: (observations) => observations.checkDecoyIsLeftAlone(),
    ...withoutClusterKey,
  },
  {
    name: 'forged-signatures',
    sharedCluster: 'bytes',
    guarantee: 'who floods with forged signatures is thrown out, and costs no host its subnet',
    defendedBy: 'transport',
    check: async (observations) => observations.checkAttackerBanned(),
    ...withoutClusterKey,
  },
  {
    name: 'oversized-messages',
    sharedCluster: 'bytes',
    guarantee: 'messages beyond every bound cost their sender the connection alone',
    defendedBy: 'transport',
    ...withoutClusterKey,
  },
  {
    name: 'truncated-messages',
    sharedCluster: 'bytes',
    guarantee: 'every beginning of a message is refused',
    defendedBy: 'transport',
    ...withoutClusterKey,
  },
  {
    name: 'nested-messages',
    sharedCluster: 'bytes',
    guarantee: 'lists in lists without an end are refused',
    defendedBy: 'transport',
    ...withoutClusterKey,
  },
  {
    name: 'random-bytes',
    sharedCluster: 'bytes',
    guarantee: 'noise on every protocol is refused',
    defendedBy: 'transport',
    ...withoutClusterKey,
  },
  {
    name: 'slow-reader',
    sharedCluster: 'bytes',
    guarantee: 'a peer that asks for everything and reads nothing costs bounded memory',
    defendedBy: 'transport',
    ...withoutClusterKey,
  },
  {
    name: 'endless-streams',
    sharedCluster: 'bytes',
    guarantee: 'streams that never end cost bounded memory, and no other peer its answers',
    defendedBy: 'transport',
    ...withoutClusterKey,
  },
  {
    name: 'many-connections',
    sharedCluster: 'bytes',
    guarantee: 'a thousand connections leave room for newcomers of other addresses',
    defendedBy: 'transport',
    growthMbMax: 150,
    ...withoutClusterKey,
  },
  {
    name: 'idle-sockets',
    sharedCluster: 'sockets',
    guarantee: '1,500 idle sockets of one address keep no newcomer out of a keyed cluster',
    defendedBy: 'transport',
    ...withUnknownKey,
  },
  {
    name: 'dribbling-sockets',
    sharedCluster: 'sockets',
    guarantee: 'sockets that are always about to say something keep no newcomer out',
    defendedBy: 'transport',
    ...withUnknownKey,
  },
  {
    name: 'socket-storm',
    sharedCluster: 'sockets',
    guarantee: 'thousands of sockets that come and go cost a keyed cluster nothing',
    defendedBy: 'transport',
    ...withUnknownKey,
  },
  {
    name: 'silent-seed',
    sharedCluster: 'sockets',
    guarantee: 'a seed that answers TCP and no handshake is no reason to claim alone',
    defendedBy: 'transport',
    isPassive: true,
    check: (observations) => observations.checkLoneHostDoesNotClaim(),
    ...withUnknownKey,
  },
  {
    name: 'backdated-by-a-signed-member',
    sharedCluster: 'signed',
    attack: 'backdated-by-itself',
    guarantee: 'a member that the operator admitted takes no confirmed subnet by its word',
    defendedBy: 'core',
    needsProtectedClaims: true,
    requiresCertificates: true,
    ...withoutClusterKey,
  },
  {
    name: 'evicted-by-a-signed-member',
    sharedCluster: 'signed',
    attack: 'eviction-of-all',
    guarantee: 'nor does it put out hosts that are connected to each other',
    defendedBy: 'core',
    needsProtectedClaims: true,
    requiresCertificates: true,
    ...withoutClusterKey,
  },
  {
    name: 'unsigned-stranger',
    sharedCluster: 'signed',
    guarantee: 'who has no certificate gets no connection',
    defendedBy: 'transport',
    requiresCertificates: true,
    ...withoutClusterKey,
  },
  {
    name: 'many-identities-of-a-signed-member',
    sharedCluster: 'signed',
    attack: 'many-identities',
    guarantee: 'identities that the operator did not admit are not heard, whoever brings them',
    defendedBy: 'core',
    requiresCertificates: true,
    check: async (observations) => {
      const count = await observations.maxRouteCount()
      return count > 10 ? [`a kernel has ${count} routes`] : []
    },
    ...withoutClusterKey,
  },
  {
    name: 'many-tombstones-of-a-signed-member',
    sharedCluster: 'signed',
    attack: 'many-tombstones',
    guarantee: 'nor are the ends of nodes that the operator never admitted',
    defendedBy: 'core',
    growthMbMax: 150,
    requiresCertificates: true,
    check: async (observations) => {
      const count = await observations.maxTombstoneCount()
      return count > 10 ? [`an agent remembers ${count} tombstones`] : []
    },
    ...withoutClusterKey,
  },
]

/** Groups the cases that share a test cluster (the same `sharedCluster`), keeping their order. */
export function groupCasesBySharedCluster(
  cases: readonly AttackCase[],
): readonly (readonly [AttackCase, ...AttackCase[]])[] {
  const arenas = new Map<string, [AttackCase, ...AttackCase[]]>()
  for (const one of cases) {
    const key = one.sharedCluster === undefined ? one.name : `arena ${one.sharedCluster}`
    const before = arenas.get(key)
    if (before) before.push(one)
    else arenas.set(key, [one])
  }
  return [...arenas.values()]
}
