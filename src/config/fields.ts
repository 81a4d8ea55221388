/** Declares the settings that do not belong to a feature. */

import { recordLimits } from '../core/records/record.ts'
import { defaultLimits, defaultTiming } from '../core/vocabulary/config.ts'
import {
  assignSettingsToGroup,
  defineBooleanSetting,
  defineDurationSetting,
  defineListSetting,
  defineOptionalSetting,
  definePathSetting,
  defineScalarSetting,
  type SettingValuesOf,
} from './field.ts'
import {
  absolutePathParser,
  hexKeyParser,
  integerParser,
  interfaceNameParser,
  joinTokenParser,
  listenAddressParser,
  nextHopParser,
  nodeNameParser,
  oneOf,
  operatorKeyParser,
  prefixParser,
  prefixParserWithLengthLimits,
  reservedRangeParser,
  seedParser,
  simpleNameParser,
  withKeyword,
} from './parsers.ts'
import { defaultSocketPath } from './socket-path.ts'

const hourMs = 3_600_000
const dayMs = 24 * hourMs

const clusterSettings = assignSettingsToGroup('Cluster', {
  cluster: defineScalarSetting(simpleNameParser(64), {
    value: 'name',
    default: ['starling'],
    about: 'Name of the cluster. Nodes ignore other clusters.',
    bounds: '1 to 64 letters, digits, dots, dashes, underscores',
    sharedViaInvitation: 'essential',
  }),
  name: defineScalarSetting(nodeNameParser, {
    value: 'name',
    default: ({ hostname }) => [hostname],
    defaultText: 'host name',
    about: 'Name of this node in commands and messages. Give each node its own.',
    bounds: 'as cluster, but up to 253; a name over 64 is cut, and ends in a hash',
  }),
  seed: defineListSetting(seedParser, 64, {
    value: 'host[:port]',
    about:
      'Hosts to contact first: host, host:port, [v6]:port or a multiaddr. All hosts may have the same list.',
    tradeOffs:
      'Without seeds and discover, this node claims a subnet at once, and others must connect to it.',
  }),
  kubernetes: defineBooleanSetting({
    about:
      'Takes seeds, key and pool from the Kubernetes cluster in which the agent runs (docs/guides/kubernetes.md).',
    tradeOffs:
      "Needs the manifest's service account, and the setting name must be the Node's name.",
  }),
  dialNetworks: defineListSetting(prefixParser, 64, {
    defaultText:
      'private, shared (100.64.0.0/10) and link-local networks, the /24 or /64 of each seed, and the Nodes of Kubernetes; with publicAddress or encrypt, all',
    about: 'Networks in which this node connects to addresses that others name.',
    tradeOffs: 'Broader: a compromised node can make every host connect to a stranger.',
    bounds: 'up to 64; seeds may be anywhere',
    sharedViaInvitation: 'optional',
  }),
  clusterKey: defineOptionalSetting(hexKeyParser, {
    value: 'hex',
    secret: true,
    about: 'Key that all nodes must have.',
    tradeOffs: 'As a flag it is visible in the process list: clusterKeyFile is safer.',
    bounds: '64 hex digits; not together with clusterKeyFile',
    sharedViaInvitation: 'essential',
  }),
  clusterKeyFile: definePathSetting({
    about: 'File that holds the cluster key.',
    bounds: 'not together with clusterKey',
    isSecretFilePath: true,
  }),
  clusterKeyAccept: defineListSetting(hexKeyParser, 4, {
    value: 'hex',
    secret: true,
    about: 'Further keys to accept while you change the cluster key.',
    tradeOffs: 'clusterKeyAcceptFile is safer.',
    bounds: 'up to 4, 64 hex digits each; with clusterKey or clusterKeyFile only',
  }),
  clusterKeyAcceptFile: definePathSetting({
    about: 'File with further keys to accept, one per line.',
    bounds: 'not together with clusterKeyAccept',
    isSecretFilePath: true,
  }),
  operatorKey: defineListSetting(operatorKeyParser, 4, {
    value: 'key',
    about: 'Public key of the operator. Only nodes with its certificate may join.',
    tradeOffs: 'Give two while you change it.',
    sharedViaInvitation: 'optional',
  }),
  admitAnyone: defineBooleanSetting({
    about:
      'Lets the agent run without a cluster key and without operatorKey. With either, it has no effect.',
    tradeOffs: 'Whoever reaches the port can join, and draw any accepted route to itself.',
    sharedViaInvitation: 'optional',
  }),
  certificateFile: definePathSetting({
    about: "File with this node's certificate, unless you run `starling admin install`.",
    tradeOffs: 'It may be missing.',
  }),
  joinToken: defineOptionalSetting(joinTokenParser, {
    value: 'token',
    secret: true,
    about: 'Token with which this node joins at its first start.',
    tradeOffs: 'joinTokenFile is safer.',
    bounds: 'not together with joinTokenFile',
  }),
  joinTokenFile: definePathSetting({
    about: 'File with the join token, needed only until the node has joined.',
    tradeOffs: 'It may be missing.',
    bounds: 'not together with joinToken',
    isSecretFilePath: true,
  }),
})

const subnetSettings = assignSettingsToGroup('Subnets', {
  pool: defineListSetting(prefixParserWithLengthLimits({ 4: [8, 29], 6: [16, 125] }), 2, {
    value: 'prefix',
    default: ['172.16.0.0/12'],
    about:
      'Prefix that hosts take their subnets from, the same everywhere. starling up chooses one for a new cluster, usually 10.48.0.0/12.',
    bounds: 'one per family, IPv4 /8 to /29, IPv6 /16 to /125',
    sharedViaInvitation: 'essential',
  }),
  prefixLength: defineListSetting(integerParser(9, 126), 2, {
    value: 'bits',
    defaultText:
      "as in this host's last run, if the pool is the same or wider and the host has had containers or knows other nodes; otherwise pool length + 10, at most 30 (IPv4) or 64 (IPv6, 126 in a pool from /64 on)",
    about: 'Prefix length of each subnet, one for each pool.',
    tradeOffs: 'Longer: more hosts, fewer addresses on each.',
    bounds: 'above the length of its pool; IPv4 at most 30, IPv6 at most 126',
    sharedViaInvitation: 'essential',
  }),
  announce: defineListSetting(
    prefixParserWithLengthLimits({ 4: [8, 32], 6: [16, 128] }),
    recordLimits.extras,
    {
      value: 'prefix',
      about: 'Further prefixes that other hosts reach through this one.',
      bounds: `up to ${recordLimits.extras}, none broader than /8 (IPv4) or /16 (IPv6)`,
    },
  ),
  acceptPrefixes: defineListSetting(prefixParser, 256, {
    defaultText: 'the pools, 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, fc00::/7',
    about: 'Ranges in which this node accepts the prefixes that others announce.',
    tradeOffs: "Broader: a misconfigured node can draw more of this host's traffic.",
    sharedViaInvitation: 'optional',
  }),
  reserve: defineListSetting(reservedRangeParser, 64, {
    value: 'range',
    about:
      "Addresses that only explicit requests get: an address, a prefix, a range first-last, or one counted from the subnet's first address, such as +10-+20.",
  }),
})

const hostNetworkSettings = assignSettingsToGroup('Host network', {
  bridge: defineScalarSetting(withKeyword('none', interfaceNameParser), {
    value: 'name',
    default: ['starling0'],
    about:
      "Bridge for containers. It gets the gateway address of this host's subnet. `none`: no bridge.",
    bounds: 'an interface name that differs from the setting interface',
    isResourceLocation: true,
  }),
  masquerade: defineBooleanSetting({
    about:
      "Sends containers' packets to the outside with the host's address (docs/reference/firewall.md).",
    tradeOffs: 'Needs nft. If this is off, outsiders need a route to the containers.',
    valueForNewHost: 'true',
  }),
  noMasquerade: defineListSetting(prefixParser, 256, {
    about:
      "A list of destinations that see the containers' own addresses in spite of `masquerade`.",
    tradeOffs: 'They need a route to the containers.',
    sharedViaInvitation: 'optional',
  }),
  refuseUnclaimed: defineBooleanSetting({
    about:
      'Makes the unclaimed part of the pools unreachable, instead of leaving its packets to the default gateway.',
    tradeOffs: 'Other networks inside the pools then need their own routes.',
    sharedViaInvitation: 'optional',
  }),
  openForward: defineBooleanSetting({
    about:
      "Lets the cluster's packets through the host's firewall, and containers past a blanket refusal to route.",
    tradeOffs:
      "Needs iptables and nft. The cluster's packets pass even where somebody drops them on purpose.",
    valueForNewHost: 'true',
  }),
  allowFrom: defineListSetting(withKeyword('any', withKeyword('none', prefixParser)), 256, {
    value: 'prefix',
    default: ['none'],
    defaultOnKubernetes: 'any',
    defaultText: 'none; on Kubernetes, any',
    valueForNewHost: 'none',
    about:
      'Machines outside the cluster that may reach containers. `none`: nobody. `any`: whoever the firewall admits (docs/guides/outside-access.md).',
    tradeOffs: 'Needs nft. All other machines reach only published ports and LAN addresses.',
    sharedViaInvitation: 'optional',
  }),
  tunnel: defineScalarSetting(oneOf('cross-subnet', 'never', 'always'), {
    default: ['cross-subnet'],
    about:
      'Wraps packets to hosts behind routers, and to hosts that direct packets do not reach. always: to all hosts.',
    tradeOffs: 'Needs nft, and UDP port tunnelPort open between the hosts.',
    sharedViaInvitation: 'optional',
  }),
  tunnelPort: defineScalarSetting(integerParser(1, 65_535), {
    unit: 'UDP port',
    default: ['4790'],
    about: 'UDP port for wrapped packets, the same on all hosts.',
    sharedViaInvitation: 'optional',
  }),
  encrypt: defineScalarSetting(oneOf('off', 'on', 'required'), {
    default: ['off'],
    about:
      'Encrypts packets with WireGuard, which also reaches hosts behind NAT. on: to every host that offers it. required: no plaintext, in or out.',
    tradeOffs: 'Needs nft, and UDP port wireguardPort open. It widens the default of dialNetworks.',
    impliedValue: 'required',
    stagedValue: 'required',
    sharedViaInvitation: 'optional',
  }),
  staged: defineListSetting(simpleNameParser(64), recordLimits.staged, {
    value: 'setting',
    about:
      'Settings whose full effect waits until all hosts can follow: encrypt for required, and isolate for projects. `starling set` writes this list.',
    tradeOffs:
      'It applies only to values from the same source: the file, the variables or the flags.',
    sharedViaInvitation: 'optional',
  }),
  wireguardPort: defineScalarSetting(integerParser(1, 65_535), {
    unit: 'UDP port',
    default: ['7873'],
    about: 'UDP port at which this host receives encrypted packets.',
    bounds: '1 to 65535, not port or tunnelPort',
    sharedViaInvitation: 'optional',
  }),
  refuseRelay: defineBooleanSetting({
    about:
      'Keeps this host from relaying between hosts behind NAT. A relay sees their packets in plaintext.',
    tradeOffs: 'Hosts at different sites need at least one relay.',
  }),
  interface: defineOptionalSetting(interfaceNameParser, {
    value: 'name',
    defaultText: 'the interface that reaches the seeds, or else has the default route',
    about: 'Interface whose addresses other hosts use as next hop.',
    bounds: 'an interface name that differs from the setting bridge',
  }),
  nextHop: defineListSetting(nextHopParser, 2, {
    value: 'address',
    defaultText: 'addresses of the interface',
    about: 'Address that other hosts route to.',
    tradeOffs: 'It does not follow when the interface gets another address.',
    bounds: 'one per family',
  }),
  publicAddress: defineListSetting(nextHopParser, 2, {
    value: 'address',
    defaultText: 'none',
    about: 'Address that 1:1 NAT gives this host, such as its public address in a cloud.',
    tradeOffs: 'Tunnels prefer it to the private address. It widens the default of dialNetworks.',
    bounds: 'one per family',
  }),
  mtu: defineOptionalSetting(integerParser(576, 65_000), {
    unit: 'bytes',
    defaultText: 'measured for each host',
    about: 'Largest packet that containers send to other hosts, without the headers of a tunnel.',
    tradeOffs: 'Routes get no more than the interfaces allow, and for IPv6 at least 1280.',
    sharedViaInvitation: 'optional',
  }),
  table: defineScalarSetting(integerParser(1, 0xffff_ffff), {
    default: ['254'],
    about: 'Kernel routing table for the routes; 254 is main.',
    tradeOffs: 'Another table needs an `ip rule` of yours.',
    bounds: '1 to 4294967295, not 255 (local)',
    isResourceLocation: true,
  }),
  metric: defineScalarSetting(integerParser(0, 0xffff_ffff), {
    default: ['0'],
    about:
      'Kernel priority of the routes; IPv6 has no 0 and uses 1024 for it. With 0, routes outside the pools get 4096.',
    tradeOffs: "Higher: other programs' routes to the same prefix win.",
  }),
  protocol: defineScalarSetting(integerParser(1, 255), {
    default: ['83'],
    about: 'Route protocol number of our routes. The agent may remove any route that has it.',
    tradeOffs:
      'starling up and set remove the routes with the old number. Before any other change, run starling purge.',
    bounds: '1 to 255, none that the kernel or a known routing daemon uses',
    sharedViaInvitation: 'optional',
    isResourceLocation: true,
  }),
})

const processSettings = assignSettingsToGroup('Process', {
  listen: defineListSetting(listenAddressParser, 16, {
    value: 'address',
    default: ['0.0.0.0', '::'],
    about: 'Addresses for connections from other nodes.',
    bounds: '1 to 16',
  }),
  port: defineScalarSetting(integerParser(1, 65_535), {
    unit: 'TCP port',
    default: ['7871'],
    about: 'TCP port for other agents.',
    sharedViaInvitation: 'essential',
  }),
  stateDir: defineScalarSetting(absolutePathParser(4_000), {
    default: ['/var/lib/starling'],
    about: 'Directory for everything that must survive a restart.',
    tradeOffs: 'Never share it, or copy it to another host.',
    isResourceLocation: true,
  }),
  socket: defineScalarSetting(absolutePathParser(107), {
    default: [defaultSocketPath],
    about: 'Unix socket of the operator API.',
    bounds: 'absolute path of at most 107 bytes',
  }),
  socketGroup: defineOptionalSetting(simpleNameParser(32), {
    value: 'group',
    about: 'Group that may use the unix socket.',
    defaultText: 'the group that the agent runs as',
    tradeOffs: 'Its members can do all that starling can do.',
    bounds: 'a group of /etc/group, or a number',
  }),
  socketReadGroup: defineOptionalSetting(simpleNameParser(32), {
    value: 'group',
    about: 'Group that may only read, through a second socket, such as starling-read.sock.',
    defaultText: 'no second socket',
    tradeOffs: 'Its members see names, addresses and leases of the whole cluster.',
    bounds: 'as socketGroup, but another group',
  }),
  webName: defineListSetting(simpleNameParser(253), 16, {
    value: 'name',
    about:
      'Host names in URLs that metricsListen and uiListen answer to, besides localhost and addresses.',
    tradeOffs: 'Other names are refused: a malicious page could point them to this host.',
  }),
  webCertFile: definePathSetting({
    about: 'Certificate of this agent for metricsListen and uiListen, PEM.',
    bounds: 'together with webKeyFile',
  }),
  webKeyFile: definePathSetting({
    about: 'Private key of webCertFile, PEM.',
    bounds: 'together with webCertFile',
    isSecretFilePath: true,
  }),
  webClientCaFile: definePathSetting({
    about:
      'Certificate authority for clients of metricsListen and uiListen, PEM. Others are refused.',
    defaultText: 'none: anyone who reaches them may read',
    bounds: 'with webCertFile and webKeyFile only',
  }),
  insecure: defineBooleanSetting({
    about: 'Allows plaintext for grpcListen, metricsListen and uiListen on any address.',
    tradeOffs: 'Anyone on the path can read and change the traffic.',
  }),
  logLevel: defineScalarSetting(oneOf('trace', 'debug', 'info', 'warn', 'error'), {
    default: ['info'],
    about: 'Lowest level to log.',
  }),
  logFormat: defineScalarSetting(oneOf('auto', 'json', 'pretty'), {
    default: ['auto'],
    about: 'JSON lines, or lines for people; auto is pretty on a terminal.',
  }),
})

const limitSettings = assignSettingsToGroup('Limits', {
  nodesMax: defineScalarSetting(integerParser(16, 16_384), {
    default: [`${defaultLimits.nodes}`],
    about: 'Maximum number of nodes that this one knows. It remembers twice as many that are gone.',
    tradeOffs: 'Higher: strangers in an open cluster can take more memory.',
    sharedViaInvitation: 'optional',
  }),
  routesMax: defineScalarSetting(integerParser(0, 65_536), {
    default: [`${defaultLimits.routes}`],
    about:
      'Maximum number of prefixes that other nodes announce, besides their subnets. The agent refuses the newest beyond that.',
    sharedViaInvitation: 'optional',
  }),
})

const timingSettings = assignSettingsToGroup('Timing', {
  settleMs: defineDurationSetting([10, hourMs], defaultTiming.settleMs, {
    about:
      'How long a claim must stand without objection before this node uses it, unless all agree sooner.',
    tradeOffs:
      'Shorter: a node is ready sooner, but more often loses a subnet that it already uses.',
    bounds: '10ms to 1h; below joinTimeoutMs',
    sharedViaInvitation: 'optional',
  }),
  tenureMs: defineDurationSetting([100, hourMs], defaultTiming.tenureMs, {
    about:
      'How long a node must hold its subnet before a rival claim alone cannot take it, and how long nodes wait for witnesses.',
    tradeOffs: 'Shorter: joined clusters settle sooner, and new nodes are protected sooner.',
    sharedViaInvitation: 'optional',
  }),
  joinTimeoutMs: defineDurationSetting([100, hourMs], defaultTiming.joinTimeoutMs, {
    about: 'How long a node waits for its seeds before it claims a subnet alone.',
    tradeOffs: 'Shorter: a node whose seeds are slow may claim a subnet that it must give back.',
    bounds: '100ms to 1h; above settleMs',
    sharedViaInvitation: 'optional',
  }),
  antiEntropyMs: defineDurationSetting([100, hourMs], defaultTiming.antiEntropyMs, {
    about: 'Time between two comparisons with a random neighbour.',
    tradeOffs: 'Shorter: lost gossip is repaired sooner, at more traffic.',
    bounds: '100ms to 1h; at most a tenth of tombstoneMs',
    sharedViaInvitation: 'optional',
  }),
  watchMs: defineDurationSetting([50, 60_000], defaultTiming.watchMs, {
    about:
      'How often this node checks each neighbour. It notices a silent host within four times this.',
    tradeOffs: 'Shorter: more work for every host.',
    bounds: '50ms to 1m',
    sharedViaInvitation: 'optional',
  }),
  displacedAfter: defineDurationSetting([1_000, 365 * dayMs], '60s', {
    about: 'How long a node is gone, while another answers at its address, before it is evicted.',
    tradeOffs: 'Too short: a host that moved has no time to say so.',
    bounds: '1s to 365d',
    sharedViaInvitation: 'optional',
  }),
  reclaimAfter: defineDurationSetting([1_000, 365 * dayMs], '24h', {
    about:
      'How long a host is gone, while most nodes are alive, before others may take its subnet.',
    tradeOffs: 'Hosts that come back later get another.',
    bounds: '1s to 365d',
    sharedViaInvitation: 'optional',
  }),
  tombstoneMs: defineDurationSetting([1_000, 365 * dayMs], defaultTiming.tombstoneMs, {
    about: 'How long nodes remember that a node has ended.',
    tradeOffs:
      'Shorter: less memory, but a node that was cut off for longer may bring ended nodes back.',
    bounds: '1s to 365d; at least ten times antiEntropyMs',
    sharedViaInvitation: 'optional',
  }),
  resyncMs: defineDurationSetting([1_000, dayMs], defaultTiming.resyncMs, {
    about: "Time between two full reads of the kernel's routes, in case a notification was missed.",
    tradeOffs: 'Shorter: more work for the kernel.',
  }),
  leakMs: defineDurationSetting([1_000, hourMs], defaultTiming.leakMs, {
    about:
      'How long a container is gone without a release before its address is free; also how often the agent looks.',
    tradeOffs: 'Shorter: more work for the host.',
  }),
})

export const baseSettingFields = {
  ...clusterSettings,
  ...subnetSettings,
  ...hostNetworkSettings,
  ...processSettings,
  ...limitSettings,
  ...timingSettings,
} as const

export type BaseSettings = SettingValuesOf<typeof baseSettingFields>
