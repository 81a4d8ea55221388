/** Gets the settings that all nodes of a Kubernetes installation share. The first agent chooses them. */

import { randomBytes } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Secret } from 'kubernetes-types/core/v1.d.ts'
import { probeTcp } from '../../adapters/host/probe.ts'
import { DurableFile, pathOf, readIfPresent } from '../../adapters/store/durable-file.ts'
import { readIdentity } from '../../adapters/store/identity.ts'
import { readStoredState } from '../../adapters/store/store.ts'
import { createLogger, type Log } from '../../adapters/telemetry/log.ts'
import { isExplicitlySet, kubernetesSettingsFileName, loadConfig } from '../../config/config.ts'
import { type Config, pairPoolsWithSubnetLengths } from '../../config/derived.ts'
import { formatSettingsFile, readSettingsFile } from '../../config/file.ts'
import type { SettingsSchema } from '../../config/schema.ts'
import type { LoadedConfig } from '../../config/source.ts'
import type { Pool } from '../../core/ip/pool.ts'
import { recordUnlessTombstone } from '../../core/records/record.ts'
import { backoffMs, dialBackoff } from '../../core/step/backoff.ts'
import type { AgentExitCodeOrSignal } from '../../daemon/hooks.ts'
import { defaultNoteFormatter } from '../../messages/catalogue.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { systemClock } from '../../ports/system-clock.ts'
import { KubernetesClient, KubernetesStatusError } from './kubernetes-client.ts'
import { type KubernetesNode, nodeResourceKind } from './kubernetes-node-tracker.ts'
import { retryAfterDelayMs } from './kubernetes-retry-backoff.ts'
import {
  choosePodSubnetSize,
  chooseUnusedPodNetwork,
  guessPodNetwork,
  readDeclaredPodNetwork,
} from './pod-network.ts'
import { listWithoutWatching } from './reflector.ts'

/**
 * The only settings that are shared through the Secret. The list is fixed, so that a node cannot use the Secret to
 * change any other setting on its peers.
 */
const sharedKeys = ['clusterKey', 'pool', 'prefixLength']
/** Setting values by key. Lists are comma-separated. */
type SharedSettings = Readonly<Partial<Record<string, string>>>

/**
 * How long to wait for the API server before starting with the cached settings. Applies only to a node that has run
 * before.
 */
const fetchTimeoutMs = 3_000

/**
 * Fetches the cluster-wide settings from Kubernetes, and saves them in the local file that `loadConfig` reads. Returns
 * undefined if the agent can start, or else the reason to exit.
 */
export async function fetchClusterWideSettings(
  loaded: LoadedConfig,
  stop: AbortSignal,
): Promise<AgentExitCodeOrSignal | undefined> {
  const log = createLogger({
    ...loaded.config.log,
    clock: systemClock,
    describe: defaultNoteFormatter,
  })
  try {
    if (new KubernetesClient(stop).host === '') {
      log.error(
        'kubernetes is set, but the agent is not in a Pod: unset it, or see docs/guides/kubernetes.md',
      )
      return 2
    }
    await updateLocalCopy(loaded, log, stop)
    return stop.reason
  } catch (thrown) {
    log.error(errorMessageOf(thrown))
    return 1
  } finally {
    log.close()
  }
}

/**
 * Updates the local copy of the shared settings. A node that has no settings from an earlier run keeps retrying until
 * it succeeds or `stop` aborts.
 */
async function updateLocalCopy(loaded: LoadedConfig, log: Log, stop: AbortSignal): Promise<void> {
  const { schema } = loaded
  const place = { directory: loaded.config.stateDir, name: kubernetesSettingsFileName }
  const copy = (await readIfPresent(place))?.toString()
  const previousSettings = copy
    ? readLocalCopy(schema, pathOf(place))
    : await storedPools(loaded.config)
  const server = new KubernetesClient(stop)
  let shared: SharedSettings | undefined
  for (let failures = 1; !shared && !stop.aborted; failures += 1) {
    try {
      const first = await readSecret(
        previousSettings ? new KubernetesClient(AbortSignal.timeout(fetchTimeoutMs)) : server,
      )
      shared = await readOrInitializeSecret(server, first, () =>
        proposeSettings(server, loaded, previousSettings),
      )
    } catch (thrown) {
      shared = previousSettings
      const next = previousSettings
        ? "starting with this node's copy"
        : "a new node needs the API server and this node's kube-proxy, and tries again"
      log.warn(`cannot get key and pool from Kubernetes: ${errorMessageOf(thrown)}; ${next}`)
      const pauseMs = Math.max(
        backoffMs(dialBackoff, failures, Math.random),
        retryAfterDelayMs(thrown, Math.random),
      )
      if (!previousSettings) await Promise.allSettled([sleep(pauseMs, 0, { signal: stop })])
    }
  }
  if (!shared?.pool || formatLocalCopy(schema, shared) === copy) return
  const text = formatLocalCopy(schema, shared)
  await mkdir(place.directory, { recursive: true, mode: 0o700 })
  await new DurableFile(place).replace(() => Buffer.from(text))
}

const secretPath = async (server: KubernetesClient): Promise<string> =>
  `/api/v1/namespaces/${await server.namespace()}/secrets/starling-cluster`

const readSecret = async (server: KubernetesClient): Promise<Secret> =>
  server.get(await secretPath(server))

/**
 * Returns the shared settings in the Secret. If the Secret is empty, first tries to write this node's proposal to it.
 * The first node to write wins, and makes the Secret immutable. A node with an empty proposal writes nothing, and
 * leaves the choice to another node.
 */
async function readOrInitializeSecret(
  server: KubernetesClient,
  secret: Secret,
  proposal: () => Promise<SharedSettings>,
): Promise<SharedSettings> {
  if (secret.data) return decodeSecret(secret)
  const stringData = await proposal()
  const metadata = { resourceVersion: secret.metadata?.resourceVersion }
  try {
    if (!stringData.pool) return decodeSecret(await readSecret(server))
    await server.patch(await secretPath(server), { metadata, stringData, immutable: true })
    return stringData
  } catch (thrown) {
    if (!(thrown instanceof KubernetesStatusError && thrown.status === 409)) throw thrown
    return readOrInitializeSecret(server, await readSecret(server), proposal)
  }
}

/**
 * Proposes the settings that all nodes will share. Generates a cluster key only for a new installation, meaning that
 * no other node runs an agent.
 */
async function proposeSettings(
  server: KubernetesClient,
  loaded: LoadedConfig,
  previousSettings: SharedSettings | undefined,
): Promise<SharedSettings> {
  const { clusterKey, seeds, pools, port } = loaded.config
  const isConfigured = seeds.length > 0 || clusterKey !== undefined
  const hasOwnPool = loaded.settings.some(
    ({ key, from }) => key === 'pool' && from === 'environment',
  )
  if (previousSettings && (isConfigured || hasOwnPool)) return previousSettings
  const nodes = await listWithoutWatching(server, nodeResourceKind)
  if (await isAnyAgentListening(nodes, port)) {
    // Other agents are running, so we must not choose a new address pool. Use this node's earlier settings, or those
    // that the operator has configured. Without either, fail.
    if (previousSettings || isConfigured) return previousSettings ?? {}
    throw new Error(
      'agents run, but the Secret starling-cluster was empty: if that lasts, delete the Pod of one',
    )
  }
  // Do not generate a cluster key if seeds (hosts to join through) are configured: the node joins an existing cluster.
  if (seeds.length > 0) return poolSettings(pools)
  const chosen = previousSettings ?? (await choosePools(server, loaded, nodes))
  return clusterKey ? chosen : { ...chosen, clusterKey: randomBytes(32).toString('hex') }
}

async function choosePools(
  server: KubernetesClient,
  loaded: LoadedConfig,
  nodes: readonly KubernetesNode[],
): Promise<SharedSettings> {
  const { config } = loaded
  const own = config.pools.map(({ prefix }) => prefix)
  const known = isExplicitlySet(loaded, 'pool')
    ? [own]
    : [await readDeclaredPodNetwork(server), guessPodNetwork(nodes)]
  const network =
    known.find(({ length }) => length > 0) ?? chooseUnusedPodNetwork(own, nodes, server.host)
  const lengths = isExplicitlySet(loaded, 'prefixLength')
    ? config.pools.map((pool) => pool.subnetLength)
    : []
  const pools = pairPoolsWithSubnetLengths(network, lengths).map((pool, at) =>
    at < lengths.length ? pool : choosePodSubnetSize(pool, nodes),
  )
  const chosen = poolSettings(pools)
  const checked = loadConfig({
    schema: loaded.schema,
    args: ['--pool', chosen.pool, '--prefix-length', chosen.prefixLength],
    env: {},
  })
  if (!checked.ok)
    throw new Error(`${checked.problems[0]?.message}: set STARLING_POOL in the ConfigMap starling`)
  return chosen
}

/**
 * True if an agent is listening on any of the first 16 ready Nodes. An agent listens only once the shared
 * settings exist, so somebody has emptied them.
 */
async function isAnyAgentListening(
  nodes: readonly KubernetesNode[],
  port: number,
): Promise<boolean> {
  const hosts = nodes.flatMap(({ state, addresses }) =>
    state === 'unready' ? [] : addresses.slice(0, 1),
  )
  const answers = await Promise.all(
    hosts.slice(0, 16).map((host) => probeTcp({ host, port }, 2_000)),
  )
  return answers.some(({ outcome }) => outcome === 'answered')
}

/** Returns the pools from the node's last run, so that enabling the `kubernetes` setting does not change them. */
async function storedPools({ stateDir }: Config): Promise<SharedSettings | undefined> {
  const keys = await readIdentity(stateDir)
  const record = keys && recordUnlessTombstone((await readStoredState(stateDir, keys.id)).own.entry)
  return record && poolSettings(record.pools)
}

const poolSettings = (pools: readonly Pool[]): { pool: string; prefixLength: string } => ({
  pool: pools.map(({ prefix }) => prefix.text).join(),
  prefixLength: pools.map(({ subnetLength }) => subnetLength).join(),
})

const collectSharedSettings = (read: (key: string) => string | undefined): SharedSettings =>
  Object.fromEntries(sharedKeys.map((key) => [key, read(key)]).filter(([, value]) => value))

const decodeSecret = ({ data }: Secret): SharedSettings =>
  collectSharedSettings((key) =>
    Buffer.from(data?.[key] ?? '', 'base64')
      .toString()
      .trim(),
  )

function readLocalCopy(schema: SettingsSchema, path: string): SharedSettings {
  const { rawSettings } = readSettingsFile(schema, path, 'kubernetes')
  return collectSharedSettings((key) =>
    rawSettings
      .get(key)
      ?.values.map(({ text }) => text)
      .join(),
  )
}

function formatLocalCopy(schema: SettingsSchema, shared: SharedSettings): string {
  const values = new Map<string, string[]>()
  for (const key of sharedKeys) {
    const value = shared[key]
    if (value) values.set(key, value.split(','))
  }
  // Turn multicast discovery off explicitly, because setting a cluster key would turn it on. It is unnecessary, since
  // Kubernetes lists the Nodes.
  return formatSettingsFile(schema, shared.clusterKey ? values.set('discover', ['off']) : values)
}
