/** Combines flags, environment, file and defaults into one frozen configuration, or returns all errors at once. */

import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { TcpEndpoint } from '../adapters/api/tcp.ts'
import type { WebEndpoint } from '../adapters/web/listener.ts'
import type { Reserve } from '../core/addresses/reserve.ts'
import {
  type CoreLimits,
  type CoreTiming,
  defaultTiming,
  type FirewallConfig,
  type TunnelConfig,
} from '../core/config.ts'
import type { Address } from '../core/ip/address.ts'
import type { Pool } from '../core/ip/pool.ts'
import { type Prefix, parsePrefix } from '../core/ip/prefix.ts'
import type { WireguardOffer } from '../core/records/record.ts'
import { tunnelDevice } from '../core/text/device-names.ts'
import { type EffectiveSetting, effectiveSettings, writtenSetting } from './effective.ts'
import { type Environment, readEnvironment } from './environment.ts'
import { type FieldKey, fieldKeys, fields, type HostFacts, type Settings } from './fields.ts'
import { exposureOf, readFile, readKeyFile, readKeysFile } from './file.ts'
import { writtenEnvironment } from './files/text.ts'
import { readFlags } from './flags.ts'
import { fileFlag, fileVariable } from './names.ts'
import { checkRules, type Parsed, zipPools } from './rules.ts'
import { type Problem, printProblems, type Reading, type Source } from './source.ts'
import type { IssueParams } from './text.ts'

export { type EffectiveSetting, printProblems, writtenSetting }

/** The agent's parsed settings, deeply frozen. */
export interface Config {
  readonly cluster: string
  readonly name: string
  readonly seeds: readonly string[]
  readonly discovers: boolean
  readonly kubernetes: boolean
  /** Undefined for private and link-local networks and those of the seeds. */
  readonly dialNetworks: readonly Prefix[] | undefined
  /** 64 lower-case hex digits. Undefined if any node may join. */
  readonly clusterKey: string | undefined
  /** More keys that other nodes may use, in the same form. */
  readonly clusterKeysAccepted: readonly string[]
  /** In the written form. Empty if no certificates are needed. */
  readonly operatorKeys: readonly string[]
  readonly certificateFile: string | undefined
  readonly joinToken: string | undefined
  readonly joinTokenFile: string | undefined
  readonly pools: readonly Pool[]
  readonly accept: readonly Prefix[]
  readonly announce: readonly Prefix[]
  readonly reserve: readonly Reserve[]
  /** Empty if no bridge is managed. */
  readonly bridge: string
  /** Undefined if starling must not touch the host's firewall. */
  readonly firewall: FirewallConfig | undefined
  /** Makes unclaimed addresses of the pools unreachable. */
  readonly refusesUnclaimed: boolean
  readonly tunnel: TunnelConfig | undefined
  /** Undefined if it is off. */
  readonly encryption: Pick<WireguardOffer, 'port' | 'isRequired' | 'isRelay'> | undefined
  /** Undefined for the interface that reaches the seeds. */
  readonly interface: string | undefined
  /** At most one per family. A family without one uses the interface's address. */
  readonly nextHops: readonly Address[]
  readonly publicAddresses: readonly Address[]
  /** Undefined to measure it. */
  readonly mtu: number | undefined
  readonly table: number
  readonly protocol: number
  readonly metric: { readonly 4: number; readonly 6: number }
  readonly listen: readonly Address[]
  readonly port: number
  readonly stateDir: string
  readonly socket: string
  /** Names or numbers, as written. */
  readonly socketGroups: { readonly group?: string; readonly readGroup?: string }
  /** Undefined if Stellar's API is only on the unix socket. */
  readonly grpc: TcpEndpoint | undefined
  readonly metrics: WebEndpoint | undefined
  readonly ui: WebEndpoint | undefined
  readonly dockerPlugin: string | undefined
  readonly dockerSocket: string | undefined
  readonly dns: boolean
  /** Undefined for those of resolv.conf. */
  readonly dnsResolvers: readonly Address[] | undefined
  /** Undefined if starling must not write a CNI network. */
  readonly cni: { readonly confDir: string; readonly binDir: string | undefined } | undefined
  readonly log: {
    readonly level: 'trace' | 'debug' | 'info' | 'warn' | 'error'
    readonly format: 'auto' | 'json' | 'pretty'
  }
  readonly timing: CoreTiming
  readonly limits: CoreLimits
}

export interface LoadedConfig {
  readonly config: Config
  readonly settings: readonly EffectiveSetting[]
  readonly warnings: readonly string[]
}

export const isGiven = ({ settings }: LoadedConfig, key: FieldKey): boolean =>
  settings.some((each) => each.key === key && each.from !== 'default')

export type ConfigResult =
  | ({ readonly ok: true } & LoadedConfig)
  | { readonly ok: false; readonly problems: readonly Problem[] }

/** `others`: flags without a value that the caller handles. */
export function loadConfig(input: {
  readonly args: readonly string[]
  readonly env: Environment
  readonly others?: readonly string[]
  readonly host?: HostFacts
}): ConfigResult {
  const { args, others = [], host = { hostname: hostname() } } = input
  const env = writtenEnvironment(input.env)
  const flags = readFlags(args, others)
  const path = flags.file ?? env[fileVariable]
  const namedBy = flags.file === undefined ? fileVariable : fileFlag
  const sources: Source[] = [flags, readEnvironment(env)]
  if (path) sources.push(readFile(path, namedBy))
  sources.push(...installationSource(sources, host))
  const problems = sources.flatMap((source) => source.problems)

  const readings = new Map(fieldKeys.map((key) => [key, pick(key, sources, host)]))
  const whereOf = (key: FieldKey): string => readings.get(key)?.where || `default of ${key}`
  const parsed = new Map<FieldKey, unknown>()
  for (const [key, reading] of readings) {
    const result = parse(key, reading)
    if (result.ok) parsed.set(key, result.value)
    else problems.push(...result.problems)
  }
  const settings = Object.fromEntries(parsed) as Parsed
  problems.push(...checkRules(settings, whereOf))
  const clusterKey = settings.clusterKeyFile
    ? readKeyFile(settings.clusterKeyFile, whereOf('clusterKeyFile'))
    : settings.clusterKey
  const accepted = settings.clusterKeyAcceptFile
    ? readKeysFile(settings.clusterKeyAcceptFile, whereOf('clusterKeyAcceptFile'))
    : (settings.clusterKeyAccept ?? [])
  if (typeof clusterKey === 'object') problems.push(clusterKey)
  if (isProblem(accepted)) problems.push(accepted)
  if (problems.length > 0 || typeof clusterKey === 'object' || isProblem(accepted)) {
    return { ok: false, problems }
  }

  // Complete, because every setting that could not be parsed caused an error above.
  const config = freeze(assemble(settings as Settings, { clusterKey, accepted }, readings))
  const hasSecret = fieldKeys.some(
    (key) => fields[key].secret && readings.get(key)?.where.startsWith(`${path}:`),
  )
  const { clusterKeyFile, clusterKeyAcceptFile, joinTokenFile, grpcKeyFile, webKeyFile } = settings
  const keyFiles = [clusterKeyFile, clusterKeyAcceptFile, joinTokenFile, grpcKeyFile, webKeyFile]
  return {
    ok: true,
    config,
    settings: effectiveSettings(config, settings as Settings, readings),
    warnings: [...keyFiles, hasSecret && path].flatMap((file) => (file ? exposureOf(file) : [])),
  }
}

/** The node's copy of the settings that its Kubernetes installation chose. */
export const installationFile = 'kubernetes.yaml'

/** These settings come last, and yield to related ones of the operator. */
function installationSource(sources: readonly Source[], host: HostFacts): Source[] {
  const textOf = (key: FieldKey, among = sources): string =>
    pick(key, among, host)
      .values.map(({ text }) => text)
      .join()
  const path = join(textOf('stateDir'), installationFile)
  if (textOf('kubernetes').toLowerCase() !== 'true' || !existsSync(path)) return []
  const source = readFile(path, 'kubernetes')
  const readings = new Map(source.readings)
  if (textOf('clusterKeyFile') !== '') readings.delete('clusterKey')
  if (textOf('pool', [...sources, source]) !== textOf('pool', [source]))
    readings.delete('prefixLength')
  return [{ ...source, readings }]
}

const isProblem = (keys: readonly string[] | Problem): keys is Problem => 'mend' in keys

function pick(key: FieldKey, sources: readonly Source[], host: HostFacts): Reading {
  for (const source of sources) {
    const reading = source.readings.get(key)
    if (reading) return reading
  }
  const values = fields[key].default(host).map((text) => ({ text, where: `default of ${key}` }))
  return { from: 'default', where: '', values }
}

function parse(
  key: FieldKey,
  reading: Reading,
): { ok: true; value: unknown } | { ok: false; problems: readonly Problem[] } {
  const { type, secret } = fields[key]
  const result = type.safeParse(reading.values.map(({ text }) => text))
  if (result.success) return { ok: true, value: result.data }
  const problems = result.error.issues.map((issue) => {
    const written = reading.values[Number(issue.path[0])]
    const quoted = written === undefined || secret ? '' : ` ${JSON.stringify(written.text)}`
    const params = 'params' in issue ? (issue.params as IssueParams | undefined) : undefined
    return {
      where: written?.where || reading.where || `default of ${key}`,
      message: `${key}${quoted} ${issue.message}`,
      mend: params?.mend ?? '',
    }
  })
  return { ok: false, problems }
}

function assemble(
  settings: Settings,
  keys: { readonly clusterKey: string | undefined; readonly accepted: readonly string[] },
  readings: ReadonlyMap<FieldKey, Reading>,
): Config {
  const acceptsDefault = readings.get('acceptPrefixes')?.from === 'default'
  return {
    cluster: settings.cluster,
    name: settings.name,
    seeds: settings.seed,
    discovers:
      settings.discover === 'on' || (settings.discover === 'auto' && keys.clusterKey !== undefined),
    kubernetes: settings.kubernetes,
    dialNetworks:
      readings.get('dialNetworks')?.from === 'default' ? undefined : settings.dialNetworks,
    clusterKey: keys.clusterKey,
    clusterKeysAccepted: keys.accepted,
    operatorKeys: settings.operatorKey,
    certificateFile: settings.certificateFile,
    joinToken: settings.joinToken,
    joinTokenFile: settings.joinTokenFile,
    pools: zipPools(settings.pool, settings.prefixLength),
    accept: acceptsDefault ? defaultAccept(settings.pool) : settings.acceptPrefixes,
    announce: settings.announce,
    reserve: settings.reserve,
    bridge: settings.bridge === 'none' ? '' : settings.bridge,
    firewall: firewallOf(settings, acceptsDefault ? [] : settings.acceptPrefixes),
    refusesUnclaimed: settings.refuseUnclaimed,
    tunnel: tunnelOf(settings),
    encryption: encryptionOf(settings),
    interface: settings.interface,
    nextHops: settings.nextHop,
    publicAddresses: settings.publicAddress,
    mtu: settings.mtu,
    table: settings.table,
    protocol: settings.protocol,
    metric: { 4: settings.metric, 6: settings.metric || ipv6Metric },
    listen: settings.listen,
    port: settings.port,
    stateDir: settings.stateDir,
    socket: settings.socket,
    socketGroups: {
      ...(settings.socketGroup !== undefined && { group: settings.socketGroup }),
      ...(settings.socketReadGroup !== undefined && { readGroup: settings.socketReadGroup }),
    },
    grpc: grpcOf(settings),
    metrics: webOf(settings.metricsListen, settings),
    ui: webOf(settings.uiListen, settings),
    dockerPlugin: settings.dockerPlugin,
    dockerSocket: settings.dockerSocket,
    dns: settings.dns,
    dnsResolvers:
      settings.dnsResolver.length > 0
        ? settings.dnsResolver.filter((each) => each !== 'none')
        : undefined,
    cni:
      settings.cniConfDir === undefined
        ? undefined
        : { confDir: settings.cniConfDir, binDir: settings.cniBinDir },
    log: { level: settings.logLevel, format: settings.logFormat },
    limits: { nodes: settings.nodesMax, routes: settings.routesMax },
    timing: {
      ...defaultTiming,
      settleMs: settings.settleMs,
      tenureMs: settings.tenureMs,
      joinTimeoutMs: settings.joinTimeoutMs,
      antiEntropyMs: settings.antiEntropyMs,
      watchMs: settings.watchMs,
      displacedMs: settings.displacedAfter,
      reclaimMs: settings.reclaimAfter,
      tombstoneMs: settings.tombstoneMs,
      resyncMs: settings.resyncMs,
      leakMs: settings.leakMs,
    },
  }
}

function grpcOf(settings: Settings): TcpEndpoint | undefined {
  const { grpcListen, grpcCertFile: certificate, grpcKeyFile: key } = settings
  const { grpcClientCaFile: clientCa } = settings
  if (!grpcListen) return undefined
  const tls = certificate && key && clientCa ? { certificate, key, clientCa } : undefined
  return { host: grpcListen.host.text, port: grpcListen.port, tls }
}

function webOf(
  listen: Settings['metricsListen'],
  { name, webName, webCertFile: certificate, webKeyFile: key, webClientCaFile: clientCa }: Settings,
): WebEndpoint | undefined {
  if (!listen) return undefined
  const tls = certificate && key ? { certificate, key, clientCa } : undefined
  return { host: listen.host.text, port: listen.port, names: [name, ...webName], tls }
}

/** The default accept list says what other nodes may announce, not what they do announce. */
function firewallOf(settings: Settings, accepted: readonly Prefix[]): FirewallConfig | undefined {
  const { masquerade, openForward, noMasquerade } = settings
  if (!masquerade && !openForward) return undefined
  return { masquerades: masquerade, inside: noMasquerade, accepted, opens: openForward }
}

function tunnelOf({ tunnel, tunnelPort: port, protocol }: Settings): TunnelConfig | undefined {
  if (tunnel === 'never') return undefined
  return { device: tunnelDevice(protocol), id: protocol, port, isAlways: tunnel === 'always' }
}

const encryptionOf = ({
  encrypt,
  wireguardPort: port,
  refuseRelay,
}: Settings): Config['encryption'] =>
  encrypt === 'off'
    ? undefined
    : { port, isRequired: encrypt === 'required', isRelay: !refuseRelay }

const defaultAccept = (pools: readonly Prefix[]): readonly Prefix[] => [
  ...pools.filter((pool) => privateSpace.every((space) => space.text !== pool.text)),
  ...privateSpace,
]

const privateSpace: readonly Prefix[] = [
  '10.0.0.0/8',
  '172.16.0.0/12',
  '192.168.0.0/16',
  'fc00::/7',
].flatMap((text) => parsePrefix(text) ?? [])

/** The kernel's default, which it also uses instead of 0. */
const ipv6Metric = 1024

function freeze<T>(value: T): T {
  if (typeof value === 'object' && value !== null) {
    for (const inner of Object.values(value)) freeze(inner)
    Object.freeze(value)
  }
  return value
}
