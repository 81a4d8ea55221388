/** `starling agent --dry-run`: prints what a start would change on this host, and changes nothing. */

import { randomBytes } from 'node:crypto'
import { readBootId } from '../../adapters/host/boot.ts'
import { hasNetAdmin } from '../../adapters/host/missing-privileges.ts'
import { isPortTaken } from '../../adapters/host/port-taken.ts'
import { loadAdmissionConfig } from '../../adapters/store/admission.ts'
import { readIdentity } from '../../adapters/store/identity.ts'
import { readStoredState } from '../../adapters/store/store.ts'
import { StoreError } from '../../adapters/store/store-error.ts'
import { readWireguardSecret } from '../../adapters/store/wireguard-secret.ts'
import { hasListener } from '../../api/socket.ts'
import { reportFailure } from '../../cli/session.ts'
import type { Config } from '../../config/derived.ts'
import type { LoadedConfig } from '../../config/source.ts'
import { version } from '../../config/version.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { formatCountedNoun } from '../../core/text/format-list.ts'
import { toPrintable } from '../../core/text/printable.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { Store } from '../../ports/store.ts'
import { keyPairFromSeed } from '../../wire/signature.ts'
import { deriveWireguardKey } from '../../wire/wireguard-key.ts'
import { ClusterKeys } from '../cluster-keys.ts'
import { addEnforcement } from '../enforcement.ts'
import type { LoadedFeatures } from '../feature.ts'
import type { CoreDeps } from '../wiring.ts'
import { type SimulatedStartResult, simulateAgentStart } from './simulate-start.ts'

/** Resolves with the exit code: 1 if the agent would refuse to start, 2 if a configured file is invalid. */
export async function dryRun(
  loaded: LoadedConfig,
  features: LoadedFeatures,
  options: { readonly json?: true; readonly stop: AbortSignal },
): Promise<number> {
  const { config } = loaded
  try {
    const stored = await readIdentity(config.stateDir)
    const keys = stored ?? keyPairFromSeed(randomBytes(32))
    const state = {
      ...(stored ? await readStoredState(config.stateDir, keys.id) : emptyStoredState),
      // A dry run does not depend on containers' address leases, so start with none.
      leases: { leases: [], resting: [] },
    }
    const snapshot = await addEnforcement(state, loaded, features.ownTables)
    const admission = await loadAdmissionConfig({ config, keys, stored: snapshot.own })
    if (typeof admission === 'string') {
      return reportFailure(options, 'usage', admission)
    }
    const isRunning = await hasListener(config.socket)
    const refusals = await findStartupBlockers(config, isRunning)
    const secret =
      config.encryption && ((await readWireguardSecret(config.stateDir)) ?? randomBytes(32))
    const wireguardKey = secret && deriveWireguardKey(secret, keys.id)
    const discovers = features.hooks.some(({ createDiscovery }) => createDiscovery)
    const deps = {
      features,
      config,
      keys,
      clusterKeys: new ClusterKeys(config),
      wireguardKey,
      snapshot,
      admission,
      bootId: await readBootId(),
    }
    if (admission.mode !== 'signed' && (config.seeds.length > 0 || discovers)) {
      const seconds = config.timing.joinTimeoutMs / 1_000
      console.error(`starling: asking the cluster, for ${seconds} s at most`)
    }
    const plan = buildPlan(deps, await simulateAgentStart({ ...deps, isRunning }, options.stop))
    const result = {
      ...plan,
      /** Whether an agent is already listening on this host's API socket. */
      agentRuns: isRunning,
      /** Why the agent would refuse to start. */
      refusals,
    }
    console.log(options.json ? JSON.stringify(result, null, 2) : formatPlan(result).join('\n'))
    for (const refusal of refusals) console.error(`starling: ${refusal}`)
    return refusals.length === 0 ? 0 : 1
  } catch (error) {
    return reportFailure(
      options,
      error instanceof StoreError ? error.code : 'internal',
      errorMessageOf(error),
    )
  }
}

const emptyStoredState: Awaited<ReturnType<Store['load']>> = {
  own: { entry: undefined, incarnation: 0, announced: [], gateways: [] },
  known: [],
}

/**
 * Returns the reasons why the agent would fail to start. If an agent is already running (`isRunning`), the port is not
 * checked, because that agent would be stopped before a real start.
 */
async function findStartupBlockers(
  { port, listen }: Config,
  isRunning: boolean,
): Promise<string[]> {
  const refusals: string[] = []
  if (!hasNetAdmin()) {
    refusals.push('the agent would not start without CAP_NET_ADMIN: run it as root, or add it')
  }
  if (!isRunning && (await isPortTaken(port, listen))) {
    const message = `the agent would not start, because port ${port} is taken: stop what listens there, or choose another port`
    refusals.push(message)
  }
  return refusals
}

interface DryRunPlan {
  /** Name of the node. */
  readonly name: string
  /**
   * The source of the cluster's state: `peers` or `nobody`. It is `not-asked` if the cluster requires a certificate.
   */
  readonly heard: SimulatedStartResult['heard']
  /** Number of other nodes that are known. */
  readonly nodes: number
  /** Subnets that this node would have. */
  readonly subnets: readonly {
    /** The subnet. */
    readonly prefix: string
    /** The subnet's gateway address. */
    readonly gateway: string
    /** Whether this node already has the subnet. If not, the subnet is only an example. */
    readonly held: boolean
  }[]
  /** Shell commands that would make the same changes, in order. */
  readonly commands: readonly string[]
  /** Problems that `starling status` would show. */
  readonly problems: readonly {
    /** Stable name of the problem. */
    readonly code: string
    /** What is wrong. */
    readonly message: string
    /** How to fix it. May be empty. */
    readonly mend: string
  }[]
}

function buildPlan(
  { config, snapshot, features }: CoreDeps,
  { view, heard, commands }: SimulatedStartResult,
): DryRunPlan {
  const body = snapshot.own.entry?.body
  const held = body?.kind === 'record' ? body.claims.map(({ prefix }) => prefix.text) : []
  return {
    name: config.name,
    heard,
    nodes: view.nodes.filter(({ self }) => !self).length,
    subnets: view.own.claims.map(({ prefix }) => ({
      prefix: prefix.text,
      gateway: gatewayOf(prefix).text,
      held: held.includes(prefix.text),
    })),
    commands,
    problems: view.problems.map((problem) => {
      const { message, fix } = features.describe(problem)
      return { code: problem.code, message, mend: fix }
    }),
  }
}

/** Formats the plan as shell commands and comments. */
function formatPlan(plan: DryRunPlan & { readonly agentRuns: boolean }): string[] {
  const { name, nodes, subnets, commands, problems, agentRuns } = plan
  const subnetLines = subnets.map(({ prefix, gateway, held }) =>
    held
      ? `# It keeps ${prefix}, gateway ${gateway}.`
      : `# It would claim a subnet such as ${prefix}, gateway ${gateway}; which one depends on the nodes that are there then.`,
  )
  return [
    `# Dry run of starling ${version} on ${name}. It changes nothing, and tells no other node.`,
    ...(agentRuns
      ? ['# An agent runs here. A restart with this configuration would change this:']
      : []),
    `# ${clusterResponseTexts[plan.heard]}; ${formatCountedNoun(nodes, 'other node')} known.`,
    ...(subnetLines.length > 0 ? subnetLines : ['# It would claim nothing.']),
    ...problems.map(({ code, message, mend: fix }) =>
      toPrintable(`# Problem: ${message} [${code}]${fix === '' ? '' : ` -> ${fix}`}`),
    ),
    ...(commands.length > 0 ? commands : ['# Nothing would change.']),
  ]
}

const clusterResponseTexts: Readonly<Record<SimulatedStartResult['heard'], string>> = {
  peers: 'The cluster answered',
  nobody: 'Nobody answered',
  'not-asked':
    'The cluster answers only nodes with a certificate, which a dry run lacks, so it goes by what this node stored last',
}
