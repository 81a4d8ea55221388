/**
 * Realistic underlay networks, each defined by shell commands for two hosts and for the switch or router between them.
 */

import type { LabHost } from '../../simulations/lab/host.ts'
import type { Lab } from '../../simulations/lab/lab.ts'
import type { HostWithContainer } from './pair.ts'

export interface UnderlayScripts {
  /**
   * A script to run on the switch, which is also the router. Its interfaces p-h1 and p-h2 lead to the hosts, and its
   * bridges br1 and br2 are the two LANs.
   */
  readonly switchScript?: string
  /**
   * A script for both hosts. The variable `N` is the host's number, 1 or 2, and `O` is the other host's number. For
   * example, host 1 on LAN 2 has the address 10.2.0.71.
   */
  readonly hostScript?: string
}

export interface UnderlayScenario extends UnderlayScripts {
  readonly name: string
  /**
   * The number of the LAN that the host `far` is on. The other tested host, `near`, is on LAN 1. For a custom
   * topology, pass a function that builds the topology and adds `near` and `far` last.
   */
  readonly lan: 1 | 2 | ((lab: Lab) => Promise<unknown>)
  readonly seed?: string
  readonly options?: readonly string[]
  /** If set, the first host's agent starts with these options instead of `--seed`. */
  readonly firstHostOptions?: readonly string[]
  /**
   * Disrupts the network once traffic is flowing. If the function replaces the container on the host `far`, it must
   * return the updated host.
   */
  readonly disrupt?: (context: UnderlayTestContext) => Promise<HostWithContainer> | Promise<void>
  /**
   * The advice expected from `starling status`. The first capture group is a command to run or flags to restart with.
   * If omitted, the status must be OK.
   */
  readonly expectedAdvice?: RegExp
  /** The indexes of the hosts whose status must match `expectedAdvice`. Default: all. */
  readonly hostsWithAdvice?: readonly number[]
  /** Scripts that fix the network in the way that `starling status` advises. */
  readonly fixScripts?: UnderlayScripts
  /** A pattern that the IPv4 routes of the first tested host (`near`) must match at the end of the test. */
  readonly expectedRoute: RegExp
  /** The name of the host that must be relaying traffic between the two tested hosts when the test ends. */
  readonly expectedRelay?: string
  /** An extra destination to test: the far host's own address, or a service whose backend runs on the far host. */
  readonly extraConnection?: 'host' | 'service'
}

export interface UnderlayTestContext {
  readonly lab: Lab
  readonly near: HostWithContainer
  readonly far: HostWithContainer
  /** Starts the host's agent again, with the same options as the first time. */
  startAgent(host: LabHost): Promise<void>
}

const nftFilterScript = (table: string, hook: string, ...rules: string[]): string =>
  `nft 'table ${table} { chain ${hook}-hook { type filter hook ${hook} priority 0; ${rules.join('; ')}; }; }'`

export const antiSpoofingScript = (port = 'p-*'): string =>
  nftFilterScript(
    'bridge check',
    'prerouting',
    `iifname "${port}" ip saddr 172.16.0.0/12 drop`,
    `iifname "${port}" ip6 saddr fd00:10::/48 drop`,
  )

const dropScript = (what: string): string =>
  nftFilterScript('bridge block', 'postrouting', `${what} drop`)
export const scriptToDropTenPercentOfUdp = dropScript('meta l4proto udp numgen random mod 10 0')
const dropPoolTrafficScript = `${antiSpoofingScript()}; ${dropScript('ip daddr 172.16.0.0/12')}`
const strictRpFilterScript = 'sysctl -qw net.ipv4.conf.all.rp_filter=1'
const lowMtuScript = 'ip link set br1 mtu 1400; ip link set br2 mtu 1400'
const lowMtuNoFragmentsScript = `${lowMtuScript}; ${dropScript('ip frag-off & 0x3fff != 0')}`

export const firewallScriptWithDropPolicy = (hook: 'input' | 'output'): string =>
  nftFilterScript(
    'inet own',
    hook,
    'policy drop',
    'ct state established,related accept',
    'meta l4proto icmpv6 accept',
    'ip saddr 10.0.0.0/8 ip daddr 10.0.0.0/8 tcp dport 7871 accept',
    'ip saddr 10.0.0.0/8 ip daddr 10.0.0.0/8 udp dport 4790 accept',
  )

const vpnScript = `
  key() { printf "%032d" "$1"0 | base64; }
  wireguard-go starling-wg$N >/dev/null 2>&1
  key $N | wg set starling-wg$N listen-port 51820 private-key /dev/stdin \\
    peer $(key $O | wg pubkey) endpoint 10.$O.0.7$O:51820 allowed-ips 10.8.0.$O/32
  ip addr add 10.8.0.$N/24 dev starling-wg$N; ip link set starling-wg$N up`

export const oneToOneNatScript = `
  for N in 1 2 3; do
    iptables -t nat -A PREROUTING -d 198.18.$N.1 -j DNAT --to 10.$N.0.7$N
    iptables -t nat -A POSTROUTING -s 10.$N.0.7$N -j SNAT --to 198.18.$N.1
  done
  iptables -t raw -A PREROUTING -d 10.0.0.0/8 -j DROP`

export const scriptToRemoveIpv6Addresses = 'ip -6 addr flush dev eth0 scope global'
const directRoutePattern = /via 10\.1\.0\.72 dev eth0 $/m
const tunnelRoutePattern = (far: string, mtu = 1450) => new RegExp(`dst ${far} .* mtu lock ${mtu}`)
export const mandatoryEncryptionFlags = ['--encrypt', 'required']
export const patternForEncryptedRoute = (mtu = 1420) =>
  new RegExp(`dev starling-w (src \\S+ )?mtu lock ${mtu}`)

export const underlayScenarios: readonly UnderlayScenario[] = [
  { name: 'one LAN', lan: 1, expectedRoute: directRoutePattern },
  {
    name: 'a switch that checks sources',
    lan: 1,
    switchScript: antiSpoofingScript(),
    expectedRoute: tunnelRoutePattern('10.1.0.72'),
    extraConnection: 'host',
  },
  {
    name: 'a source check on one port, strict rp_filter and input policy drop',
    lan: 1,
    switchScript: antiSpoofingScript('p-h2'),
    hostScript: `${strictRpFilterScript}; ${firewallScriptWithDropPolicy('input')}`,
    expectedRoute: tunnelRoutePattern('10.1.0.72'),
  },
  {
    name: 'a source check with tunnel: never',
    lan: 1,
    switchScript: antiSpoofingScript(),
    options: ['--tunnel', 'never'],
    expectedAdvice: /\[path-silent\].* set (--tunnel cross-subnet)/,
    expectedRoute: tunnelRoutePattern('10.1.0.72'),
  },
  {
    name: 'a source check and a closed tunnel port',
    lan: 1,
    switchScript: `${antiSpoofingScript()}; ${dropScript('udp dport 4790')}`,
    expectedAdvice: /\[path-silent\].* let UDP port 4790 pass/,
    fixScripts: { switchScript: 'nft delete table bridge block' },
    expectedRoute: /encap/,
  },
  {
    name: "a source check, and another program's MASQUERADE",
    lan: 1,
    switchScript: dropPoolTrafficScript,
    hostScript:
      'iptables -t nat -A POSTROUTING -s 172.16.0.0/12 -o eth0 -j MASQUERADE; iptables -t nat -A POSTROUTING -o starling-x -j MASQUERADE',
    expectedRoute: tunnelRoutePattern('10.1.0.72'),
  },
  {
    name: 'a source check, and the broadcast route of Linux before 5.14',
    lan: 1,
    switchScript: dropPoolTrafficScript,
    hostScript:
      'ip link add starling0 up type bridge; ip route add broadcast 172.16.$((4 * N - 4)).0 dev starling0 proto kernel',
    expectedRoute: tunnelRoutePattern('10.1.0.72'),
  },
  {
    name: "a VPN that allows only the hosts' addresses",
    lan: 2,
    hostScript: vpnScript,
    seed: '10.8.0.1',
    expectedRoute: tunnelRoutePattern('10.8.0.2', 1370),
  },
  {
    name: 'FORWARD policy drop',
    lan: 1,
    hostScript: 'iptables -P FORWARD DROP',
    expectedAdvice: /\[forward-dropped\].* (--open-forward)/,
    expectedRoute: directRoutePattern,
  },
  {
    name: 'input policy drop on one LAN',
    lan: 1,
    hostScript: firewallScriptWithDropPolicy('input'),
    expectedRoute: directRoutePattern,
  },
  {
    name: 'input policy drop behind a router',
    lan: 2,
    hostScript: firewallScriptWithDropPolicy('input'),
    expectedRoute: tunnelRoutePattern('10.2.0.72'),
  },
  {
    name: 'output policy drop',
    lan: 2,
    hostScript: firewallScriptWithDropPolicy('output'),
    expectedAdvice: /\[probes-blocked\].*:7871 allow UDP/,
    fixScripts: { hostScript: 'nft add rule inet own output-hook udp dport 7871 accept' },
    expectedRoute: tunnelRoutePattern('10.2.0.72'),
  },
  {
    name: 'a call to a host behind a router, with strict rp_filter',
    lan: 2,
    hostScript: strictRpFilterScript,
    expectedRoute: tunnelRoutePattern('10.2.0.72'),
    extraConnection: 'host',
  },
  {
    name: 'DNAT and MASQUERADE, as kube-proxy does',
    lan: 2,
    expectedRoute: tunnelRoutePattern('10.2.0.72'),
    extraConnection: 'service',
  },
  {
    name: 'MTU 1400 on a router that drops fragments',
    lan: 2,
    switchScript: lowMtuNoFragmentsScript,
    expectedRoute: tunnelRoutePattern('10.2.0.72', 1364),
  },
  {
    name: 'MTU 1400 on a router of an IPv6 network',
    lan: 2,
    switchScript: lowMtuScript,
    hostScript: 'ip -4 addr flush dev eth0',
    seed: 'fd00:1::71',
    expectedRoute: tunnelRoutePattern('fd00:2::72', 1344),
  },
  {
    name: 'an mtu setting that is too high',
    lan: 2,
    switchScript: lowMtuNoFragmentsScript,
    options: ['--mtu', '1400'],
    expectedAdvice: /\[path-mtu\].* (--mtu 1364)/,
    expectedRoute: tunnelRoutePattern('10.2.0.72', 1364),
  },
  {
    name: 'jumbo frames on one host only',
    lan: 1,
    hostScript: '[ $N = 2 ] || ip link set eth0 mtu 9000',
    expectedRoute: /via .* mtu lock 1500/,
  },
  {
    name: 'a switch that drops large frames',
    lan: 1,
    switchScript: dropScript('meta length > 1400'),
    hostScript: 'ip link set eth0 gso_max_segs 1; ip route change 10.1.0.0/24 dev eth0 advmss 1300',
    expectedRoute: /via .* mtu lock 1400/,
  },
  {
    name: 'an IPv6 pool over MTU 1280',
    lan: 2,
    hostScript: 'ip link set eth0 mtu 1280',
    expectedAdvice: /MTU 1280 is too small.* to 1350/,
    fixScripts: { hostScript: 'ip link set eth0 mtu 1350' },
    expectedRoute: tunnelRoutePattern('10.2.0.72', 1300),
  },
  {
    name: 'an IPv6 pool over a VPN with MTU 1280, and tunnel: always',
    lan: 2,
    hostScript: `${vpnScript}; ip link set starling-wg$N mtu 1280; ip addr add fd00:8::$N/64 dev starling-wg$N nodad`,
    seed: '10.8.0.1',
    options: ['--tunnel', 'always'],
    expectedAdvice: /\[path-silent\].* MTU 1280 is too small.* to 1350/,
    fixScripts: { hostScript: 'ip link set starling-wg$N mtu 1350' },
    expectedRoute: tunnelRoutePattern('10.8.0.2', 1300),
  },
  {
    name: '1:1 NAT on both sides',
    lan: 2,
    switchScript: oneToOneNatScript,
    hostScript: scriptToRemoveIpv6Addresses,
    seed: '198.18.1.1',
    expectedAdvice: /(--public-address 198\.18\.\d\.1) on this host/,
    expectedRoute: tunnelRoutePattern('198.18.2.1'),
  },
  {
    name: 'two families, of which only IPv6 connects',
    lan: 2,
    switchScript: dropScript('ether type ip'),
    seed: 'fd00:1::71',
    expectedRoute: tunnelRoutePattern('fd00:2::72', 1430),
  },
  {
    name: 'two addresses each, of which only one pair carries the tunnel',
    lan: 2,
    switchScript: dropScript('udp dport 4790 ip saddr != { 10.1.0.71, 10.2.0.82 }'),
    hostScript: `${scriptToRemoveIpv6Addresses}; ip addr add 10.$N.0.8$N/24 dev eth0`,
    expectedRoute: tunnelRoutePattern('10.2.0.82'),
  },
  {
    name: 'a host that reaches its own LAN through the router',
    lan: 1,
    hostScript: `${strictRpFilterScript}; sysctl -qw net.ipv4.conf.eth0.accept_redirects=0; [ $N = 1 ] || ip route add 10.1.0.71 via 10.1.0.1`,
    expectedRoute: tunnelRoutePattern('10.1.0.72'),
  },
  {
    name: 'encryption on one LAN, with a source check and strict rp_filter',
    lan: 1,
    switchScript: antiSpoofingScript(),
    hostScript: strictRpFilterScript,
    options: mandatoryEncryptionFlags,
    expectedRoute: patternForEncryptedRoute(),
    extraConnection: 'host',
  },
  {
    name: 'encryption, with DNAT and MASQUERADE',
    lan: 2,
    options: mandatoryEncryptionFlags,
    expectedRoute: patternForEncryptedRoute(),
    extraConnection: 'service',
  },
  {
    name: 'encryption, and input policy drop without its port',
    lan: 1,
    hostScript: `${firewallScriptWithDropPolicy('input')}; nft insert rule inet own input-hook udp dport 7873 drop`,
    options: ['--encrypt', 'on'],
    expectedAdvice: /\[encrypted-path-silent\].* open UDP port 7873/,
    fixScripts: { hostScript: 'nft insert rule inet own input-hook udp dport 7873 accept' },
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: "encryption without its port, for the operator's own bridge",
    lan: 1,
    switchScript: dropScript('udp dport 7873'),
    options: [...mandatoryEncryptionFlags, '--bridge', 'none'],
    expectedAdvice: /\[encrypted-path-silent\].* open UDP port 7873/,
    fixScripts: {
      switchScript: 'nft delete table bridge block',
      hostScript: `ip link add starling0 up type bridge; ip addr add 172.16.$((4 * N - 4)).1/22 dev starling0
        ip addr add fd00:10:0:$((40 * N - 40))::1/58 dev starling0 nodad`,
    },
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: 'encryption over MTU 1400 without fragments',
    lan: 2,
    switchScript: lowMtuNoFragmentsScript,
    hostScript: scriptToRemoveIpv6Addresses,
    options: mandatoryEncryptionFlags,
    expectedRoute: patternForEncryptedRoute(1328),
  },
  {
    name: 'encryption, of which only IPv6 passes',
    lan: 2,
    switchScript: dropScript('ether type ip udp dport 7873'),
    options: mandatoryEncryptionFlags,
    expectedRoute: patternForEncryptedRoute(),
  },
  {
    name: 'encryption to a host behind NAT with random ports',
    lan: 2,
    switchScript:
      'iptables -t nat -A POSTROUTING -s 10.2.0.0/24 -j SNAT --to 198.18.2.1 --random-fully; iptables -t raw -A PREROUTING -d 10.2.0.0/24 -j DROP',
    hostScript: scriptToRemoveIpv6Addresses,
    options: mandatoryEncryptionFlags,
    expectedRoute: patternForEncryptedRoute(),
  },
]
