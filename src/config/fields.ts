/** Defines all settings. Flags, variables, file keys, help and documentation are derived from this table. */

import * as z from 'zod'
import { defaultLimits, defaultTiming } from '../core/config.ts'
import { nodeNameOf } from '../core/records/node-name.ts'
import { recordLimits } from '../core/records/record.ts'
import { defaultSocket } from './socket-path.ts'
import {
  absolutePath,
  addressOrNone,
  duration,
  endpoint,
  integer,
  interfaceName,
  joinToken,
  key,
  label,
  listenAddress,
  nextHopAddress,
  oneOf,
  onOffAuto,
  operatorKey,
  prefix,
  prefixWithin,
  reserveText,
  seedText,
  socketOrNone,
  type TextType,
  trueOrFalse,
} from './text.ts'

export interface Field<V> extends Ungrouped<V> {
  readonly group: Group
}

interface Ungrouped<V> {
  /** Parses the written values. */
  readonly type: z.ZodType<V, readonly string[]>
  readonly list: boolean
  /** The flag without a value means true. */
  readonly isSwitch: boolean
  /** The name of the value in help texts. */
  readonly value: string
  /** The unit of a plain number, if allowed. */
  readonly unit: string
  /** Returns the default as written values. It may depend on the host. */
  readonly default: (host: HostFacts) => readonly string[]
  /** Describes the default if the written values do not. */
  readonly defaultText: string
  readonly about: string
  /** The advantages and drawbacks of other values. */
  readonly trade: string
  /** Limits, including those that depend on other settings. */
  readonly bounds: string
  /** Never printed. */
  readonly secret: boolean
}

type Group = 'Cluster' | 'Subnets' | 'Host network' | 'Process' | 'Limits' | 'Timing'

export interface HostFacts {
  readonly hostname: string
}

export type FieldKey = keyof typeof fields

export type Settings = {
  readonly [K in FieldKey]: (typeof fields)[K] extends Field<infer V> ? V : never
}

const hour = 3_600_000
const day = 24 * hour

const cluster = grouped('Cluster', {
  cluster: one(label(64), {
    value: 'name',
    default: ['starling'],
    about: 'Name of the cluster. Nodes ignore other clusters.',
    bounds: '1 to 64 letters, digits, dots, dashes, underscores',
  }),
  name: one(label(253).transform(nodeNameOf), {
    value: 'name',
    default: ({ hostname }) => [hostname],
    defaultText: 'host name',
    about: 'Name of this node in commands and messages. Give each node its own.',
    bounds: 'as cluster, but up to 253; a name over 64 is cut, and ends in a hash',
  }),
  seed: many(seedText, 64, {
    value: 'host[:port]',
    about:
      'Hosts to contact first: host, host:port, [v6]:port or a multiaddr. All hosts may have the same list.',
    trade:
      'Without seeds and discover, this node claims a subnet at once, and others must connect to it.',
    bounds: 'up to 64',
  }),
  discover: {
    ...one(onOffAuto, {
      value: 'on|off|auto',
      default: ['auto'],
      about:
        'Finds nodes on the LAN by multicast DNS. auto: if there is a cluster key. The flag alone means on.',
      trade: "Without a cluster key, all agents on the LAN with this cluster's name join.",
      bounds: 'on, off or auto',
    }),
    isSwitch: true,
  },
  kubernetes: onOff({
    about:
      'Takes seeds, key and pool from the Kubernetes cluster in which the agent runs (docs/kubernetes.md).',
    trade: "Needs the manifest's service account, and the Node's name as name.",
  }),
  dialNetworks: many(prefix, 64, {
    value: 'prefix',
    defaultText:
      'private, shared (100.64.0.0/10) and link-local networks, the /24 or /64 of each seed, and the Nodes of Kubernetes; with publicAddress, all',
    about: 'Networks in which this node connects to addresses that others name.',
    trade: 'Broader: a compromised node can make every host connect to a stranger.',
    bounds: 'up to 64; seeds may be anywhere',
  }),
  clusterKey: maybe(key, {
    value: 'hex',
    secret: true,
    about: 'Key that all nodes must have.',
    trade: 'As a flag it is visible in the process list: clusterKeyFile is safer.',
    bounds: '64 hex digits; not together with clusterKeyFile',
  }),
  clusterKeyFile: path({
    about: 'File that holds the cluster key.',
    bounds: 'not together with clusterKey',
  }),
  clusterKeyAccept: many(key, 4, {
    value: 'hex',
    secret: true,
    about: 'Further keys to accept while you change the cluster key.',
    trade: 'clusterKeyAcceptFile is safer.',
    bounds: 'up to 4, 64 hex digits each; with clusterKey or clusterKeyFile only',
  }),
  clusterKeyAcceptFile: path({
    about: 'File with further keys to accept, one per line.',
    bounds: 'not together with clusterKeyAccept',
  }),
  operatorKey: many(operatorKey, 4, {
    value: 'key',
    about: 'Public key of the operator. Only nodes with its certificate may join.',
    trade: 'Give two while you change it.',
    bounds: 'up to 4',
  }),
  certificateFile: path({
    about: "File with this node's certificate, unless you run `starling admin install`.",
    trade: 'It may be missing.',
    bounds: 'absolute path',
  }),
  joinToken: maybe(joinToken, {
    value: 'token',
    secret: true,
    about: 'Token with which this node joins at its first start.',
    trade: 'joinTokenFile is safer.',
    bounds: 'not together with joinTokenFile',
  }),
  joinTokenFile: path({
    about: 'File with the join token, needed only until the node has joined.',
    trade: 'It may be missing.',
    bounds: 'not together with joinToken',
  }),
})

const subnets = grouped('Subnets', {
  pool: many(prefixWithin({ 4: [8, 29], 6: [16, 125] }), 2, {
    value: 'prefix',
    default: ['172.16.0.0/12'],
    about: 'Prefix that hosts take their subnets from, the same everywhere.',
    bounds: 'one per family, IPv4 /8 to /29, IPv6 /16 to /125',
  }),
  prefixLength: many(integer(9, 126), 2, {
    value: 'bits',
    defaultText: 'pool length + 10, at most 30 (IPv4) or 64 (IPv6, 126 in a pool from /64 on)',
    about: 'Prefix length of each subnet, one for each pool.',
    trade: 'Longer: more hosts, fewer addresses on each.',
    bounds: 'above the length of its pool; IPv4 at most 30, IPv6 at most 126',
  }),
  announce: many(prefixWithin({ 4: [8, 32], 6: [16, 128] }), recordLimits.extras, {
    value: 'prefix',
    about: 'Further prefixes that other hosts reach through this one.',
    bounds: `up to ${recordLimits.extras}, none broader than /8 (IPv4) or /16 (IPv6)`,
  }),
  acceptPrefixes: many(prefix, 256, {
    value: 'prefix',
    defaultText: 'the pools, 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, fc00::/7',
    about: 'Where to accept further prefixes of other nodes.',
    trade: "Broader: a misconfigured node can draw more of this host's traffic.",
    bounds: 'up to 256',
  }),
  reserve: many(reserveText, 64, {
    value: 'range',
    about:
      "Addresses that only explicit requests get: an address, a prefix, a range first-last, or one counted from the subnet's first address, such as +10-+20.",
    bounds: 'up to 64',
  }),
})

const hostNetwork = grouped('Host network', {
  bridge: one(interfaceName, {
    value: 'name',
    default: ['starling0'],
    about:
      "Bridge for containers. It gets the gateway address of this host's subnet. `none`: no bridge.",
    bounds: 'interface name, not that of interface',
  }),
  masquerade: onOff({
    about: "Sends containers' packets to the outside with the host's address (docs/firewall.md).",
    trade: 'Needs nft. If this is off, outsiders need a route to the containers.',
  }),
  dns: onOff({
    about:
      "Publishes the names of this host's containers, and answers their DNS queries (docs/names.md).",
    trade: 'Needs nft, and port 7853 of the gateway.',
    bounds: 'true or false; not with kubernetes or bridge none',
  }),
  dnsResolver: many(addressOrNone, 3, {
    value: 'address',
    defaultText: 'those of /etc/resolv.conf',
    about: 'Resolver for names outside the cluster. `none`: this host has no resolver.',
    trade: 'It does not follow when DHCP gives the host other resolvers.',
    bounds: 'up to 3',
  }),
  noMasquerade: many(prefix, 256, {
    value: 'prefix',
    about:
      "A list of destinations that see the containers' own addresses in spite of `masquerade`.",
    trade: 'They need a route to the containers.',
    bounds: 'up to 256',
  }),
  refuseUnclaimed: onOff({
    about:
      'Makes the unclaimed part of the pools unreachable, instead of leaving its packets to the default gateway.',
    trade: 'Other networks inside the pools then need their own routes.',
  }),
  openForward: onOff({
    about: 'Lets packets to and from the bridge pass where other firewall rules drop them.',
    trade: 'Needs iptables and nft. Packets that somebody drops on purpose pass, too.',
  }),
  tunnel: one(oneOf('cross-subnet', 'never', 'always'), {
    value: 'cross-subnet|never|always',
    default: ['cross-subnet'],
    about:
      'Wraps packets to hosts behind routers, and to hosts that direct packets do not reach. always: to all hosts.',
    trade: 'Needs nft, and UDP port tunnelPort open between the hosts.',
    bounds: 'cross-subnet, never or always',
  }),
  tunnelPort: one(integer(1, 65_535), {
    value: 'number',
    unit: 'UDP port',
    default: ['4790'],
    about: 'UDP port for wrapped packets, the same on all hosts.',
    bounds: '1 to 65535',
  }),
  encrypt: one(oneOf('off', 'on', 'required'), {
    value: 'off|on|required',
    default: ['off'],
    about:
      'Encrypts packets with WireGuard, which also reaches hosts behind NAT. on: to every host that offers it. required: no plaintext, in or out.',
    trade: 'Needs nft, and UDP port wireguardPort open. It widens the default of dialNetworks.',
    bounds: 'off, on or required',
  }),
  wireguardPort: one(integer(1, 65_535), {
    value: 'number',
    unit: 'UDP port',
    default: ['7873'],
    about: 'UDP port at which this host receives encrypted packets.',
    bounds: '1 to 65535, not port or tunnelPort',
  }),
  refuseRelay: onOff({
    about:
      'Keeps this host from relaying between hosts behind NAT. A relay sees their packets in plaintext.',
    trade: 'Hosts at different sites need at least one relay.',
  }),
  interface: maybe(interfaceName, {
    value: 'name',
    defaultText: 'the interface that reaches the seeds',
    about: 'Interface whose addresses other hosts use as next hop.',
    bounds: 'interface name, not that of bridge',
  }),
  nextHop: many(nextHopAddress, 2, {
    value: 'address',
    defaultText: 'addresses of the interface',
    about: 'Address that other hosts route to.',
    trade: 'It does not follow when the interface gets another address.',
    bounds: 'one per family',
  }),
  publicAddress: many(nextHopAddress, 2, {
    value: 'address',
    defaultText: 'none',
    about: 'Address that 1:1 NAT gives this host, such as its public address in a cloud.',
    trade: 'Tunnels prefer it to the private address. It widens the default of dialNetworks.',
    bounds: 'one per family',
  }),
  mtu: maybe(integer(576, 65_000), {
    value: 'number',
    unit: 'bytes',
    defaultText: 'measured for each host',
    about: 'Largest packet that containers send to other hosts, without the headers of a tunnel.',
    trade: 'Routes get no more than the interfaces allow, and for IPv6 at least 1280.',
    bounds: '576 to 65000',
  }),
  table: one(integer(1, 0xffff_ffff), {
    value: 'number',
    default: ['254'],
    about: 'Kernel routing table for the routes; 254 is main.',
    trade: 'Another table needs an `ip rule` of yours.',
    bounds: '1 to 4294967295, not 255 (local)',
  }),
  metric: one(integer(0, 0xffff_ffff), {
    value: 'number',
    default: ['0'],
    about: 'Kernel priority of the routes; IPv6 has no 0 and uses 1024 for it.',
    trade: "Higher: other programs' routes to the same prefix win.",
    bounds: '0 to 4294967295',
  }),
  protocol: one(integer(1, 255), {
    value: 'number',
    default: ['83'],
    about: 'Route protocol number of our routes. The agent may remove any route that has it.',
    trade: 'Before a change, run starling purge: routes with the old number stay.',
    bounds: '1 to 255, none that the kernel or a known routing daemon uses',
  }),
})

const processes = grouped('Process', {
  listen: many(listenAddress, 16, {
    value: 'address',
    default: ['0.0.0.0', '::'],
    about: 'Addresses for connections from other nodes.',
    bounds: '1 to 16',
  }),
  port: one(integer(1, 65_535), {
    value: 'number',
    unit: 'TCP port',
    default: ['7871'],
    about: 'TCP port for other agents.',
    bounds: '1 to 65535',
  }),
  stateDir: one(absolutePath(4_000), {
    value: 'path',
    default: ['/var/lib/starling'],
    about: 'Directory for everything that must survive a restart.',
    trade: 'Never share it, or copy it to another host.',
    bounds: 'absolute path',
  }),
  socket: one(absolutePath(107), {
    value: 'path',
    default: [defaultSocket],
    about: 'Unix socket of the operator API.',
    bounds: 'absolute path of at most 107 bytes',
  }),
  socketGroup: maybe(label(32), {
    value: 'group',
    about: 'Group that may use the unix socket.',
    defaultText: 'the group that the agent runs as',
    trade: 'Its members can do all that starling can do.',
    bounds: 'a group of /etc/group, or a number',
  }),
  socketReadGroup: maybe(label(32), {
    value: 'group',
    about: 'Group that may only read, through a second socket, such as starling-read.sock.',
    defaultText: 'no second socket',
    trade: 'Its members see names, addresses and leases of the whole cluster.',
    bounds: 'as socketGroup, but another group',
  }),
  grpcListen: maybe(endpoint, {
    value: 'address:port',
    about: "Address and port of Stellar's network service over TCP.",
    trade: 'Anyone who reaches it can allocate and release addresses.',
    bounds: 'a loopback address, unless you set the three files below or insecure',
  }),
  grpcCertFile: path({
    about: 'Certificate of this agent for grpcListen, PEM.',
    bounds: 'together with grpcKeyFile and grpcClientCaFile',
  }),
  grpcKeyFile: path({
    about: 'Private key of grpcCertFile, PEM.',
    bounds: 'together with grpcCertFile',
  }),
  grpcClientCaFile: path({
    about: 'Certificate authority whose clients may use grpcListen, PEM.',
    bounds: 'together with grpcCertFile',
  }),
  metricsListen: maybe(endpoint, {
    value: 'address:port',
    about: 'Address and port of `/metrics`, `/healthz` and `/readyz`.',
    trade: 'Anyone who reaches it sees figures of the cluster, but no names.',
    bounds: 'a loopback address, unless you set webCertFile or insecure',
  }),
  uiListen: maybe(endpoint, {
    value: 'address:port',
    about: 'Address and port of the web page that shows the cluster.',
    trade: 'Whoever reaches it sees names, addresses and leases of the whole cluster.',
    bounds: 'a loopback address, unless you set webCertFile or insecure',
  }),
  webName: many(label(253), 16, {
    value: 'name',
    about:
      'Host names in URLs that metricsListen and uiListen answer to, besides localhost and addresses.',
    trade: 'Other names are refused: a malicious page could point them to this host.',
    bounds: 'up to 16',
  }),
  webCertFile: path({
    about: 'Certificate of this agent for metricsListen and uiListen, PEM.',
    bounds: 'together with webKeyFile',
  }),
  webKeyFile: path({
    about: 'Private key of webCertFile, PEM.',
    bounds: 'together with webCertFile',
  }),
  webClientCaFile: path({
    about:
      'Certificate authority for clients of metricsListen and uiListen, PEM. Others are refused.',
    defaultText: 'none: anyone who reaches them may read',
    bounds: 'with webCertFile and webKeyFile only',
  }),
  insecure: onOff({
    about: 'Allows plaintext for grpcListen, metricsListen and uiListen on any address.',
    trade: 'Anyone on the path can read and change the traffic.',
  }),
  dockerPlugin: one(socketOrNone('/run/docker/plugins/starling.sock'), {
    value: 'path',
    default: ['none'],
    about: 'Socket where Docker asks for addresses. Its file name is the name of the IPAM driver.',
    trade: 'Docker finds `/run/docker/plugins/starling.sock` by itself.',
    bounds: 'absolute path of at most 107 bytes that ends in .sock, or `none`',
  }),
  dockerSocket: one(socketOrNone('/run/docker.sock'), {
    value: 'path',
    default: ['/run/docker.sock'],
    about: "Socket of Docker's API, where the agent reads the names and the state of containers.",
    bounds: 'as dockerPlugin',
  }),
  cniConfDir: maybe(absolutePath(4_000), {
    value: 'directory',
    about:
      'Directory where CNI runtimes look for networks. Once it can serve containers, the agent writes 10-starling.conflist there, and the plugin beside `bridge`.',
    defaultText: 'none; `starling cni install` writes them',
    bounds: 'not with bridge none',
  }),
  cniBinDir: maybe(absolutePath(4_000), {
    value: 'directory',
    about: 'Directory of the CNI plugins, for cniConfDir.',
    defaultText: '/opt/cni/bin, /usr/lib/cni or /usr/libexec/cni: where `bridge` is',
    bounds: 'with cniConfDir only',
  }),
  logLevel: one(oneOf('trace', 'debug', 'info', 'warn', 'error'), {
    value: 'trace|debug|info|warn|error',
    default: ['info'],
    about: 'Lowest level to log.',
    bounds: 'trace, debug, info, warn or error',
  }),
  logFormat: one(oneOf('auto', 'json', 'pretty'), {
    value: 'auto|json|pretty',
    default: ['auto'],
    about: 'JSON lines, or lines for people; auto is pretty on a terminal.',
    bounds: 'auto, json or pretty',
  }),
})

const limits = grouped('Limits', {
  nodesMax: one(integer(16, 16_384), {
    value: 'number',
    default: [`${defaultLimits.nodes}`],
    about: 'Most nodes that this one knows. It remembers twice as many that are gone.',
    trade: 'Higher: strangers in an open cluster can take more memory.',
    bounds: '16 to 16384',
  }),
  routesMax: one(integer(0, 65_536), {
    value: 'number',
    default: [`${defaultLimits.routes}`],
    about: 'Most further prefixes of other nodes. The agent refuses the newest beyond that.',
    bounds: '0 to 65536',
  }),
})

const timing = grouped('Timing', {
  settleMs: time([10, hour], defaultTiming.settleMs, {
    about:
      'How long a claim must stand without objection before this node uses it, unless all agree sooner.',
    trade: 'Shorter: a node is ready sooner, but more often loses a subnet that it already uses.',
    bounds: '10ms to 1h; below joinTimeoutMs',
  }),
  tenureMs: time([100, hour], defaultTiming.tenureMs, {
    about:
      'How long a node must hold its subnet before a rival claim alone cannot take it, and how long nodes wait for witnesses.',
    trade: 'Shorter: joined clusters settle sooner, and new nodes are protected sooner.',
    bounds: '100ms to 1h',
  }),
  joinTimeoutMs: time([100, hour], defaultTiming.joinTimeoutMs, {
    about: 'How long a node waits for its seeds before it claims a subnet alone.',
    trade: 'Shorter: a node whose seeds are slow may claim a subnet that it must give back.',
    bounds: '100ms to 1h; above settleMs',
  }),
  antiEntropyMs: time([100, hour], defaultTiming.antiEntropyMs, {
    about: 'Time between two comparisons with a random neighbour.',
    trade: 'Shorter: lost gossip is repaired sooner, at more traffic.',
    bounds: '100ms to 1h; at most a tenth of tombstoneMs',
  }),
  watchMs: time([50, 60_000], defaultTiming.watchMs, {
    about:
      'How often this node checks each neighbour. It notices a silent host within four times this.',
    trade: 'Shorter: more work for every host.',
    bounds: '50ms to 1min',
  }),
  displacedAfter: time([1_000, 365 * day], '60s', {
    about: 'How long a node is gone, while another answers at its address, before it is evicted.',
    trade: 'Too short: a host that moved has no time to say so.',
    bounds: '1s to 365d; not above reclaimAfter',
  }),
  reclaimAfter: time([1_000, 365 * day], '24h', {
    about:
      'How long a host is gone, while most nodes are alive, before others may take its subnet.',
    trade: 'Hosts that come back later get another.',
    bounds: '1s to 365d; not below displacedAfter',
  }),
  tombstoneMs: time([1_000, 365 * day], defaultTiming.tombstoneMs, {
    about: 'How long nodes remember that a node has ended.',
    trade:
      'Shorter: less memory, but a node that was cut off for longer may bring ended nodes back.',
    bounds: '1s to 365d; at least ten times antiEntropyMs',
  }),
  resyncMs: time([1_000, day], defaultTiming.resyncMs, {
    about: "Time between two full reads of the kernel's routes, in case a notification was missed.",
    trade: 'Shorter: more work for the kernel.',
    bounds: '1s to 1d',
  }),
  leakMs: time([1_000, hour], defaultTiming.leakMs, {
    about:
      'How long a container is gone without a release before its address is free; also how often the agent looks.',
    trade: 'Shorter: more work for the host.',
    bounds: '1s to 1h',
  }),
})

export const fields = {
  ...cluster,
  ...subnets,
  ...hostNetwork,
  ...processes,
  ...limits,
  ...timing,
} as const

export const fieldKeys = Object.keys(fields) as readonly FieldKey[]

/** The properties of a field that its kind does not determine. */
interface Spec {
  readonly value: string
  readonly unit?: string
  readonly default?: readonly string[] | ((host: HostFacts) => readonly string[])
  readonly defaultText?: string
  readonly about: string
  readonly trade?: string
  readonly bounds: string
  readonly secret?: boolean
}

/** Puts settings under a common heading. */
function grouped<Fields extends Record<string, Ungrouped<unknown>>>(
  group: Group,
  ungrouped: Fields,
): { readonly [Key in keyof Fields]: Fields[Key] & { readonly group: Group } } {
  const all = Object.entries(ungrouped).map(([key, field]) => [key, { ...field, group }])
  return Object.fromEntries(all) as ReturnType<typeof grouped<Fields>>
}

function one<T>(type: TextType<T>, spec: Spec): Ungrouped<T> {
  return field(
    z.array(type).transform(([value]) => value as T),
    false,
    spec,
  )
}

function maybe<T>(type: TextType<T>, spec: Spec): Ungrouped<T | undefined> {
  return field(
    z.array(type).transform(([value]) => value),
    false,
    spec,
  )
}

function many<T>(type: TextType<T>, most: number, spec: Spec): Ungrouped<readonly T[]> {
  return field(z.array(type).max(most, `has more than ${most} values`), true, spec)
}

/** A setting with the path of a file. */
function path(spec: Omit<Spec, 'value'>): Ungrouped<string | undefined> {
  return maybe(absolutePath(4_095), { value: 'path', ...spec })
}

/** `usual`: the default. A number is in ms. */
function time(
  [min, max]: readonly [number, number],
  usual: number | string,
  spec: Omit<Spec, 'value' | 'unit' | 'default'>,
): Ungrouped<number> {
  return one(duration(min, max), { value: 'duration', unit: 'ms', default: [`${usual}`], ...spec })
}

function onOff(
  spec: Pick<Spec, 'about' | 'trade'> & Partial<Pick<Spec, 'bounds'>>,
): Ungrouped<boolean> {
  const written = { value: 'true|false', default: ['false'], bounds: 'true or false' } as const
  return { ...one(trueOrFalse, { ...written, ...spec }), isSwitch: true }
}

function field<V>(type: z.ZodType<V, readonly string[]>, list: boolean, spec: Spec): Ungrouped<V> {
  const { default: written = [], unit = '', defaultText = '', trade = '', secret = false } = spec
  return {
    type,
    list,
    isSwitch: false,
    value: spec.value,
    unit,
    default: typeof written === 'function' ? written : () => written,
    defaultText,
    about: spec.about,
    trade,
    bounds: spec.bounds,
    secret,
  }
}
