/** The reasons why a host cannot isolate containers, each with its fix. */

export const enforcementObstacles = {
  'no-conntrack': {
    cause: 'it cannot end the old connections of an address',
    fix: 'run modprobe nf_conntrack_netlink',
  },
  'no-nft': {
    cause: 'nft is not installed',
    fix: 'apt-get install nftables brings it, and the agent tries again',
  },
  'nft-failed': {
    cause: 'nft fails',
    fix: 'the agent tries again; the rules need Linux 5.7 with nftables for bridges',
  },
  unreadable: {
    cause: "the bridge's ports cannot be read",
    fix: 'the agent tries again; dmesg may say why the kernel fails',
  },
  ipvs: {
    cause: 'kube-proxy uses IPVS, which leads packets to Services past the rules',
    fix: 'switch kube-proxy to iptables or nftables, then run ip link delete kube-ipvs0',
  },
  'lan-bridge': {
    cause: "the containers' bridge is this host's uplink",
    fix: 'give starling a bridge of its own, or do without isolation: starling set isolate=off',
  },
  'no-bridge': {
    cause: 'the setting bridge is none',
    fix: 'give starling a bridge of its own, or do without isolation: starling set isolate=off',
  },
}

export type EnforcementObstacle = keyof typeof enforcementObstacles

export const formatEnforcementObstacle = (why: EnforcementObstacle, error = ''): string =>
  `${enforcementObstacles[why].cause}${error && ` (${error})`}`
