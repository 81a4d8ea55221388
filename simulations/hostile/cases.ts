/** Lists the attack test cases. Each names an attack, the cluster setup that it needs, and any checks of its own. */

/** The checks and measurements that a test case can run on the cluster after an attack. */
export interface PostAttackObservations {
  /** How many connections agents were tricked into making to a third party outside the cluster. */
  readonly hits: number
  /** Returns a failure message for each agent that has not banned the sender of forged signatures. */
  unbanned(): readonly string[]
  /** Returns the largest number of routes in any honest host's kernel. */
  routeCount(): Promise<number>
  /** Returns the largest number of tombstones that any agent holds. */
  tombstoneCount(): Promise<number>
  /** Checks that the most recently added host can leave the cluster. Returns failure messages. */
  leaves(): Promise<readonly string[]>
  /**
   * Checks that the host that was stopped during the attack can leave the cluster and rejoin. Returns failure messages.
   */
  leavesAndReturns(): Promise<readonly string[]>
  /** Checks that CLI output contains no control or bidirectional characters. Returns failure messages. */
  unprintable(): Promise<readonly string[]>
  /** Checks that a host whose only seed is the attacker does not claim a subnet. Returns failure messages. */
  claimsAlone(): Promise<readonly string[]>
}

export interface AttackCase {
  readonly name: string
  /**
   * The name of a shared test cluster. Cases with the same `arena` run one after the other against the same agents.
   */
  readonly arena?: string
  /** Describes the guarantee that this case tests. */
  readonly promise: string
  /** The part of the agent that defends against this attack. */
  readonly fixes: 'core' | 'transport'
  /** Whether the cluster has a key, and whether the attacker knows it. */
  readonly key: 'none' | 'stolen' | 'unknown'
  /**
   * Set if the cluster requires certificates. `member` gives the attacker a valid certificate, and `stranger` gives it
   * none.
   */
  readonly signed?: 'member' | 'stranger'
  /** The attack to run, by default `name`. Set it if several cases use the same attack. */
  readonly attack?: string
  /** If set, the agent on the last victim host is stopped before the attack and restarted afterwards. */
  readonly absent?: true
  /**
   * Delays the attack until every host's subnet is protected against rival claims. A host gains that protection by
   * holding its subnet for `tenureMs`, which the test shortens.
   */
  readonly established?: true
  /**
   * If set, checks that a new host can join after the attack. The last case on each test cluster always checks this.
   */
  readonly joined?: true
  /** Permitted memory growth in MiB. */
  readonly growthMbMax?: number
  /** Runs additional checks after the attack, and returns failure messages. */
  readonly check?: (aftermath: PostAttackObservations) => Promise<readonly string[]>
}

const member = { key: 'none' } as const
const stranger = { key: 'unknown' } as const

export const attackCases: readonly AttackCase[] = [
  {
    name: 'extra-inside-another',
    arena: 'members',
    promise: 'an extra inside another host’s subnet, the receiver’s included, becomes no route',
    fixes: 'core',
    ...member,
  },
  {
    name: 'next-hop-inside-another',
    arena: 'members',
    promise: 'a next hop inside another host’s subnet costs that subnet no route',
    fixes: 'core',
    ...member,
  },
  {
    name: 'broad-pool',
    arena: 'members',
    promise: 'a claim from a pool of half of the address space takes nothing from anybody',
    fixes: 'core',
    ...member,
  },
  {
    name: 'fences-over-everything',
    arena: 'members',
    promise: 'a leave with a fence over every address touches no claim, no leave and no eviction',
    fixes: 'core',
    joined: true,
    check: (aftermath) => aftermath.leaves(),
    ...member,
  },
  {
    name: 'pool-excluded',
    arena: 'members',
    promise: 'two nodes that exclude the whole pool keep no newcomer from a subnet',
    fixes: 'core',
    ...member,
  },
  {
    name: 'backdated-claim',
    arena: 'established',
    promise: 'a used claim that says that it is the first of all takes no confirmed subnet',
    fixes: 'core',
    established: true,
    ...member,
  },
  {
    name: 'backdated-by-itself',
    arena: 'established',
    promise: 'nor does that of a member which is connected to all',
    fixes: 'core',
    established: true,
    ...member,
  },
  {
    name: 'backdated-with-witnesses',
    arena: 'established',
    promise: 'nor does one that fewer than the hosts say to have seen',
    fixes: 'core',
    established: true,
    ...member,
  },
  {
    name: 'eviction-of-all',
    arena: 'established',
    promise: 'hosts that are connected to each other are evicted by nobody',
    fixes: 'core',
    // This case sets `established` to make evictions take effect sooner. The option shortens `tenureMs`, the period in
    // which a node can object to its eviction.
    established: true,
    ...member,
  },
  {
    name: 'fenced-and-taken',
    arena: 'established',
    promise:
      'a host that is down loses no subnet to who fences it forty times and claims it behind the last fence',
    fixes: 'core',
    absent: true,
    established: true,
    ...member,
  },
  {
    name: 'false-eviction',
    arena: 'absent',
    promise: 'a host that was evicted at a version that it never wrote has not been evicted',
    fixes: 'core',
    absent: true,
    ...member,
  },
  {
    name: 'eviction-of-the-absent',
    arena: 'absent',
    promise: 'a host that was evicted while it was down comes back to its subnet',
    fixes: 'core',
    absent: true,
    ...member,
  },
  {
    name: 'high-fences',
    arena: 'absent',
    promise:
      'a host whose subnet was fenced as high as it goes comes back, and can leave and come back again',
    fixes: 'core',
    absent: true,
    check: (aftermath) => aftermath.leavesAndReturns(),
    ...member,
  },
  {
    name: 'many-tombstones',
    arena: 'many',
    promise: '9,000 tombstones of nobody cost neither memory nor the next start',
    // Allow extra memory, because an agent keeps 8,192 of the 9,000 tombstones, and decoding them creates garbage.
    growthMbMax: 150,
    fixes: 'core',
    ...member,
  },
  {
    name: 'many-identities',
    arena: 'many',
    promise:
      '1,500 identities over one connection cost no host its subnet and no kernel its memory',
    fixes: 'core',
    // Allow extra memory. The attack sends 1,500 identities with 12,000 prefixes, and an agent stores a record and
    // routes for about 1,100 of the identities.
    growthMbMax: 200,
    check: async (aftermath) => {
      const count = await aftermath.routeCount()
      // The most routes that a kernel should have: the agent's default limit of 4,096 announced prefixes, plus the
      // pool's 1,024 subnets.
      return count > 4_096 + 1_024 ? [`a kernel has ${count} routes`] : []
    },
    ...member,
  },
  {
    name: 'replayed-records',
    arena: 'bytes',
    promise: 'the same words again and again change nothing',
    fixes: 'transport',
    ...member,
  },
  {
    name: 'strange-names',
    arena: 'bytes',
    promise: 'no name of another node moves an operator’s cursor',
    fixes: 'transport',
    check: (aftermath) => aftermath.unprintable(),
    ...member,
  },
  {
    name: 'addresses-of-a-victim',
    arena: 'bytes',
    promise: 'no record makes agents connect to an address outside of the cluster’s networks',
    fixes: 'transport',
    check: async (aftermath) =>
      aftermath.hits > 0
        ? [`agents connected ${aftermath.hits} times to a stranger's address`]
        : [],
    ...member,
  },
  {
    name: 'forged-signatures',
    arena: 'bytes',
    promise: 'who floods with forged signatures is thrown out, and costs no host its subnet',
    fixes: 'transport',
    check: async (aftermath) => aftermath.unbanned(),
    ...member,
  },
  {
    name: 'oversized-messages',
    arena: 'bytes',
    promise: 'messages beyond every bound cost their sender the connection alone',
    fixes: 'transport',
    ...member,
  },
  {
    name: 'truncated-messages',
    arena: 'bytes',
    promise: 'every beginning of a message is refused',
    fixes: 'transport',
    ...member,
  },
  {
    name: 'nested-messages',
    arena: 'bytes',
    promise: 'lists in lists without an end are refused',
    fixes: 'transport',
    ...member,
  },
  {
    name: 'random-bytes',
    arena: 'bytes',
    promise: 'noise on every protocol is refused',
    fixes: 'transport',
    ...member,
  },
  {
    name: 'slow-reader',
    arena: 'bytes',
    promise: 'a peer that asks for everything and reads nothing costs bounded memory',
    fixes: 'transport',
    ...member,
  },
  {
    name: 'endless-streams',
    arena: 'bytes',
    promise: 'streams that never end cost bounded memory, and no other peer its answers',
    fixes: 'transport',
    ...member,
  },
  {
    name: 'many-connections',
    arena: 'bytes',
    promise: 'a thousand connections leave room for newcomers of other addresses',
    fixes: 'transport',
    growthMbMax: 150,
    ...member,
  },
  {
    name: 'idle-sockets',
    arena: 'sockets',
    promise: '1,500 idle sockets of one address keep no newcomer out of a keyed cluster',
    fixes: 'transport',
    ...stranger,
  },
  {
    name: 'dribbling-sockets',
    arena: 'sockets',
    promise: 'sockets that are always about to say something keep no newcomer out',
    fixes: 'transport',
    ...stranger,
  },
  {
    name: 'socket-storm',
    arena: 'sockets',
    promise: 'thousands of sockets that come and go cost a keyed cluster nothing',
    fixes: 'transport',
    ...stranger,
  },
  {
    name: 'silent-seed',
    arena: 'sockets',
    promise: 'a seed that answers TCP and no handshake is no reason to claim alone',
    fixes: 'transport',
    check: (aftermath) => aftermath.claimsAlone(),
    ...stranger,
  },
  {
    name: 'backdated-by-a-signed-member',
    arena: 'signed',
    attack: 'backdated-by-itself',
    promise: 'a member that the operator admitted takes no confirmed subnet by its word',
    fixes: 'core',
    established: true,
    signed: 'member',
    ...member,
  },
  {
    name: 'evicted-by-a-signed-member',
    arena: 'signed',
    attack: 'eviction-of-all',
    promise: 'nor does it put out hosts that are connected to each other',
    fixes: 'core',
    established: true,
    signed: 'member',
    ...member,
  },
  {
    name: 'unsigned-stranger',
    arena: 'signed',
    attack: 'backdated-claim',
    promise: 'who has no certificate gets no connection',
    fixes: 'transport',
    signed: 'stranger',
    ...member,
  },
  {
    name: 'many-identities-of-a-signed-member',
    arena: 'signed',
    attack: 'many-identities',
    promise: 'identities that the operator did not admit are not heard, whoever brings them',
    fixes: 'core',
    signed: 'member',
    check: async (aftermath) => {
      const count = await aftermath.routeCount()
      return count > 10 ? [`a kernel has ${count} routes`] : []
    },
    ...member,
  },
  {
    name: 'many-tombstones-of-a-signed-member',
    arena: 'signed',
    attack: 'many-tombstones',
    promise: 'nor are the ends of nodes that the operator never admitted',
    fixes: 'core',
    growthMbMax: 150,
    signed: 'member',
    check: async (aftermath) => {
      const count = await aftermath.tombstoneCount()
      return count > 10 ? [`an agent remembers ${count} tombstones`] : []
    },
    ...member,
  },
]

/** Groups the cases that share a test cluster (the same `arena`), keeping their order. */
export function groupCasesBySharedCluster(
  wanted: readonly AttackCase[],
): readonly (readonly [AttackCase, ...AttackCase[]])[] {
  const arenas = new Map<string, [AttackCase, ...AttackCase[]]>()
  for (const one of wanted) {
    const key = one.arena === undefined ? one.name : `arena ${one.arena}`
    const before = arenas.get(key)
    if (before) before.push(one)
    else arenas.set(key, [one])
  }
  return [...arenas.values()]
}
