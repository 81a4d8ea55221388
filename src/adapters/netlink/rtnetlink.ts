/** The rtnetlink constants that starling uses, from linux/netlink.h, rtnetlink.h, if_link.h and if_addr.h. */

export const rtnetlinkSocketProtocol = 0
export const netfilterSocketProtocol = 12

export const netlinkHeaderLength = 16
export const messageType = {
  noop: 1,
  error: 2,
  done: 3,
  overrun: 4,
  newLink: 16,
  delLink: 17,
  getLink: 18,
  newAddress: 20,
  delAddress: 21,
  getAddress: 22,
  newRoute: 24,
  delRoute: 25,
  getRoute: 26,
  newNeighbour: 28,
  delNeighbour: 29,
  getNeighbour: 30,
  newRule: 32,
  delRule: 33,
  getRule: 34,
  setNeighbourTable: 67,
  newNetconf: 80,
  delNetconf: 81,
  newNexthop: 104,
  delNexthop: 105,
} as const

export const messageFlag = {
  request: 0x1,
  ack: 0x4,
  dumpInterrupted: 0x10,
  /**
   * NLM_F_REPLACE. In a request, it asks to replace an existing object. In a notification, it means that the new
   * object replaced one.
   */
  replace: 0x100,
  exclusive: 0x200,
  create: 0x400,
  dump: 0x300,
} as const

export const multicastGroup = {
  link: 1,
  ipv4Address: 5,
  ipv4Route: 7,
  ipv4Rule: 8,
  ipv6Address: 9,
  ipv6Route: 11,
  ipv6Rule: 19,
  ipv4Netconf: 24,
  ipv6Netconf: 25,
  nexthop: 32,
} as const

export const addressFamilyNumbers = { any: 0, 4: 2, bridge: 7, 6: 10 } as const
export type NetlinkFamilyName = keyof typeof addressFamilyNumbers

export const ipVersionFromAddressFamily = (number: number): 4 | 6 | undefined =>
  number === addressFamilyNumbers[4] ? 4 : number === addressFamilyNumbers[6] ? 6 : undefined

/** Route types (RTN_*), which are the same for IPv4 and IPv6. */
export const routeType = {
  unspecified: 0,
  unicast: 1,
  local: 2,
  broadcast: 3,
  multicast: 5,
  blackhole: 6,
  unreachable: 7,
  prohibit: 8,
  throw: 9,
} as const
export const ignoredRouteTypes: ReadonlySet<number> = new Set([0, 2, 3, 4, 5])
export const clonedRouteFlag = 0x200
/** RTM_F_FIB_MATCH: makes a route lookup return the routing table entry that matched. */
export const fibMatchFlag = 0x2000
/** Makes a lookup report which routing table it used. Without this flag, the kernel always reports the main table. */
export const flagToIncludeTableIdInReply = 0x1000
export const nextHopFlag = { dead: 0x1, linkDown: 0x10 } as const
export const routeScope = { universe: 0, link: 253, nowhere: 255 } as const
export const routeAttribute = {
  destination: 1,
  source: 2,
  iif: 3,
  oif: 4,
  gateway: 5,
  priority: 6,
  preferredSource: 7,
  metrics: 8,
  multipath: 9,
  cacheInfo: 12,
  table: 15,
  via: 18,
  encapsulationType: 21,
  encapsulation: 22,
  nextHopId: 30,
} as const

/** Route metric attributes. `lock` is a bitmask of the metrics that are locked. */
export const routeMetricAttribute = { lock: 1, mtu: 2 } as const

/**
 * The attributes of a route's tunnel encapsulation. IPv4 and IPv6 tunnels use the same numbers, and differ only in
 * address length.
 */
export const encapsulationAttribute = {
  id: 1,
  destination: 2,
  source: 3,
  ttl: 4,
  flags: 6,
} as const
/** The encapsulation type for each address family of the outer packet. */
export const encapsulationTypeByFamily = { 4: 2, 6: 4 } as const
/** The flag that enables UDP checksums, in network byte order. IPv6 drops UDP packets without a checksum. */
export const udpChecksumFlag = 0x0100

export const linkAttribute = {
  address: 1,
  name: 3,
  mtu: 4,
  link: 5,
  master: 10,
  linkInfo: 18,
  familySettings: 26,
  extensionMask: 29,
  linkNamespace: 37,
  targetNamespace: 46,
  propertyList: 52,
  alternativeName: 53,
} as const
export const linkKindAttribute = 1
export const linkDataAttribute = 2
/** The bridge attributes nf_call_iptables and nf_call_ip6tables, which send bridged packets through netfilter. */
export const bridgeNetfilterAttributes: readonly number[] = [36, 37]
export const vxlanAttribute = { learning: 7, port: 15, collectMetadata: 25, gpe: 27 } as const
export const linkFlagUp = 0x1
/** IFF_RUNNING: the link is operationally up, and can pass packets. */
export const linkFlagRunning = 0x40
/** The driver reports a carrier. */
export const linkFlagLowerUp = 0x1_0000
/** Omits statistics from link messages, which saves 1 KiB per link. */
export const flagToOmitLinkStatistics = 0x8

/**
 * The attributes of an address message (IFA_*). `protocol` identifies the program that added the address, and requires
 * Linux 5.18 or later.
 */
export const addressAttribute = {
  address: 1,
  local: 2,
  lifetimes: 6,
  flags: 8,
  protocol: 11,
} as const
/** Attributes that follow struct fib_rule_hdr. */
export const ruleAttribute = { table: 15 } as const
export const ipRuleActionUseTable = 1
export const neighbourAttribute = { destination: 1, macAddress: 2, protocol: 12 } as const
export const neighbourFlagProxy = 0x08
export const neighbourTableAttribute = { name: 1, parameters: 6 } as const
export const neighbourTableParameter = { ifindex: 1, proxyDelayMs: 13 } as const
export const neighbourState = {
  incomplete: 0x01,
  reachable: 0x02,
  stale: 0x04,
  delay: 0x08,
  probe: 0x10,
  failed: 0x20,
  noArp: 0x40,
  permanent: 0x80,
} as const
export const addressFlag = {
  /** For IPv4, this flag means "secondary". */
  temporary: 0x01,
  noDuplicateDetection: 0x02,
  duplicate: 0x08,
  deprecated: 0x20,
  tentative: 0x40,
  permanent: 0x80,
  noPrefixRoute: 0x200,
} as const

/** Index of the loopback interface in every network namespace. */
export const loopbackIndex = 1

/** The families of nftables tables, from linux/netfilter.h. */
export const nftFamilyNumbers = { inet: 1, ip: 2, arp: 3, netdev: 5, bridge: 7, ip6: 10 } as const

export const nftFamilyNames = new Map<number, keyof typeof nftFamilyNumbers>(
  Object.entries(nftFamilyNumbers).map(([name, number]) => [
    number,
    name as keyof typeof nftFamilyNumbers,
  ]),
)
