/** Implements `starling key rotate`, `switch` and `show`. */

import { randomBytes } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { ApiError, withApiClient } from '../../api/client.ts'
import type { NodeId } from '../../core/records/record.ts'
import { formatShortList } from '../../core/text/format-list.ts'
import type { ProblemCode } from '../../core/vocabulary/note.ts'
import {
  type ClusterKeyChange,
  clusterKeyFromHex,
  encodeKeyChange,
  hashNodeIdsWithKey,
  parseKeyChange,
} from '../../wire/cluster-key.ts'
import { decodeText } from '../../wire/files/text.ts'
import {
  applyKeyChange,
  classifyKey,
  createKeyChange,
  type KeyClassification,
  offerOfLine,
} from '../../wire/key-history.ts'
import type { PeerInfo, StatusResponse } from '../../wire/proto/starling.ts'
import { Journal } from '../changes/journal.ts'
import { CommandError, type CommonOptions, exitCode, fetchStatus, printJson } from '../session.ts'
import { lockSettings } from '../settings-file.ts'
import { StepReporter } from '../step-reporter.ts'
import { fetchNodes } from '../up/running-agent.ts'
import {
  askAgentToReloadClusterKey,
  type ClusterKeyFile,
  loadClusterKeyFile,
  readOwnNodeId,
  writeClusterKeyFile,
} from './key-file.ts'
import { explainRefusal } from './refusal.ts'

export interface KeyCommandOptions extends CommonOptions {
  readonly dryRun?: true
}

export interface RotateKeyOptions extends KeyCommandOptions {
  readonly without?: readonly string[]
}

export async function rotateKey(options: RotateKeyOptions): Promise<number> {
  const steps = StepReporter.fromOptions(options)
  const { change, command } = await withKeyFile(options, async (file) => {
    const { status } = file
    if (!status)
      throw new CommandError(
        'unreachable',
        'only a running agent knows which hosts are in the cluster: start it, or use another host',
      )
    const nodes = await fetchNodes(options.socket)
    const leaving = (options.without ?? [])
      .filter((text) => !status.lockedOut.some(({ node }) => node === text))
      .map((text) => findNode(text, nodes))
    assertReadyToRotate({ ...file, status }, leaving, steps)
    const staying = nodes.filter((node) => !leaving.includes(node))
    const change = createKeyChange(file, {
      random: randomBytes(32).toString('hex'),
      keyIds: status.keyIds,
      staying: idsOf(staying),
      leaving: idsOf(leaving),
    })
    await writeAndActivateKey(change, file, { steps, nodes })
    reportPendingHosts(staying, steps)
    return { change, command: formatSwitchCommand(change, file) }
  })
  const line = steps.isDryRun ? '' : command
  if (options.json) printJson({ steps: steps.reported, ...switchCommandJson(line) })
  else if (line) console.log(`\n${switchInstructions(change)}\n\n    ${line}`)
  return exitCode.success
}

export async function switchToNewClusterKey(
  encodedChange: string,
  options: KeyCommandOptions,
): Promise<number> {
  const steps = StepReporter.fromOptions(options)
  const change = parseKeyChange(
    encodedChange === '-' ? decodeText(await buffer(process.stdin)) : encodedChange,
  )
  if (typeof change === 'string')
    throw new CommandError(
      'usage',
      `the new key ${change}: copy it whole from starling key show on a host that has it`,
    )
  await withKeyFile(options, async (file) => {
    const nodes = file.status ? await fetchNodes(options.socket) : []
    const classification = classifyOnThisHost(change, file)
    const refusal = explainRefusal(classification, change, nodes)
    if (refusal) throw new CommandError('key-refused', `nothing was changed, because ${refusal}`)
    if (change.lockedOut.some((node) => node === file.nodeId))
      throw new CommandError(
        'key-refused',
        'nothing was changed, because the line locks this host out: if somebody else may control it, rotate the key again on another host',
      )
    if (classification === 'applied') steps.print('key', 'this host has the new key already')
    else await writeAndActivateKey(change, file, { steps, nodes })
  })
  if (options.json) printJson({ steps: steps.reported })
  return exitCode.success
}

export async function printCommandToSwitchKey(options: CommonOptions): Promise<number> {
  const file = await loadClusterKeyFile(options)
  const change = file.changes.at(-1)
  if (!change)
    throw new CommandError(
      'key-refused',
      "this host's key does not come from a rotation on this host: run starling key show on a host that has switched, or starling up for an invitation",
    )
  if (options.json) printJson(switchCommandJson(formatSwitchCommand(change, file)))
  else console.log(formatSwitchCommand(change, file))
  return exitCode.success
}

function classifyOnThisHost(
  change: ClusterKeyChange,
  file: KeyFileWithAgentStatus,
): KeyClassification {
  const { status, nodeId } = file
  if (change.key !== file.key && status?.keyIds[0] === clusterKeyFromHex(change.key).id)
    return 'later'
  // Keys of version 0.3.0 have no serial, so without a history any old line that names this host would seem newer.
  const mayBeOldLine =
    change.base === undefined && file.changes.length === 0 && (status?.peersConnected ?? 0) > 0
  return classifyKey(
    offerOfLine(change),
    file,
    mayBeOldLine ? undefined : (nodeId as NodeId | undefined),
  )
}

const idsOf = (nodes: readonly PeerInfo[]): NodeId[] => nodes.map(({ node }) => node as NodeId)

const formatSwitchCommand = (change: ClusterKeyChange, { starling }: ClusterKeyFile): string =>
  `${starling} key switch ${encodeKeyChange(change)}`

const switchCommandJson = (line: string) => ({
  /** The command to run on the other hosts. It contains the new key. Empty in a dry run. */
  line,
})

const switchInstructions = ({ lockedOut }: ClusterKeyChange): string =>
  `Run this on each other host${lockedOut.length > 0 ? ' that stays' : ''}, in any order. Keep it secret, because it holds the new key:`

/** This host's cluster key file, together with the status of the local agent. */
interface KeyFileWithAgentStatus extends ClusterKeyFile {
  readonly socket: string
  /** Undefined if no agent runs. */
  readonly status: StatusResponse | undefined
  /** This host's node id. Undefined if no agent has ever run here. */
  readonly nodeId: string | undefined
}

async function withKeyFile<T>(
  options: KeyCommandOptions,
  use: (state: KeyFileWithAgentStatus) => Promise<T>,
): Promise<T> {
  const { socket, dryRun } = options
  using _lock = dryRun ? undefined : await lockSettings(socket)
  const file = await loadClusterKeyFile(options)
  const readStatus = async () => {
    const answer = await withApiClient(socket, fetchStatus)
    if (answer instanceof ApiError) throw new CommandError(answer.code, answer.message)
    return answer
  }
  let status = file.isAgentRunning ? await readStatus() : undefined
  // An earlier command may have been interrupted after writing a new key, but before notifying the agent.
  const isInterrupted = file.changes.some(
    ({ former }) => clusterKeyFromHex(former).id === status?.keyIds[0],
  )
  if (isInterrupted && !dryRun) {
    await askAgentToReloadClusterKey(socket)
    status = await readStatus()
  }
  return await use({ ...file, socket, status, nodeId: status?.node ?? (await readOwnNodeId(file)) })
}

/**
 * Finds a node by id, name or address. Ids take precedence, because a node can choose any name, including another
 * node's id.
 */
function findNode(text: string, nodes: readonly PeerInfo[]): PeerInfo {
  const byId = nodes.filter(({ node }) => node === text)
  const byName = nodes.filter(({ name, nextHops }) => name === text || nextHops.includes(text))
  const [found, ...others] = byId.length > 0 ? byId : byName
  if (!found)
    throw new CommandError(
      'unknown-node',
      `no node ${text}: starling peers lists the nodes, and any rotation locks out the hosts that are not on that list`,
    )
  if (others.length > 0)
    throw new CommandError(
      'ambiguous-node',
      `${text} fits ${others.length + 1} nodes, so give their ids: ${formatShortList([found, ...others].map(({ node }) => node))}`,
    )
  if (found.self)
    throw new CommandError('is-self', `${text} is this host: run the command on a host that stays`)
  return found
}

function assertReadyToRotate(
  { status, key, path }: KeyFileWithAgentStatus & { readonly status: StatusResponse },
  leaving: readonly PeerInfo[],
  steps: StepReporter,
): void {
  const refuse = (text: string) =>
    new CommandError('key-refused', `nothing was changed, because ${text}`)
  if (status.phase === 'joining')
    throw refuse('this host has not yet learned who is in the cluster: run starling status --wait')
  if (status.keyIds.length > 0 && status.keyIds[0] !== clusterKeyFromHex(key).id)
    throw refuse(`the agent does not use the key in ${path}: starling status says what to do`)
  const outdated: ProblemCode = 'key-outdated'
  const problem = status.problems.find(({ code }) => code === outdated)
  if (!problem) return
  // Another node claims to have a newer key than ours. Refuse to rotate, unless this rotation expels nodes. A
  // compromised node must not be able to prevent its own expulsion by lying about its key.
  if (leaving.length === 0) throw refuse(`${problem.message}: ${problem.mend}`)
  steps.print(
    'warning',
    `${problem.message}; this rotation replaces that one, unless that one locks out a host that stays here`,
  )
}

async function writeAndActivateKey(
  change: ClusterKeyChange,
  file: KeyFileWithAgentStatus,
  { steps, nodes }: { readonly steps: StepReporter; readonly nodes: readonly PeerInfo[] },
): Promise<void> {
  await steps.perform('key', ['write', `a new key to ${file.path}`], () =>
    writeClusterKeyFile(
      file,
      applyKeyChange(file, change, file.status?.keyIds),
      new Journal(file.journalFile, steps),
    ),
  )
  if (!file.isAgentRunning)
    return steps.print('service', 'no agent runs; it takes the key when it starts')
  if (!steps.isDryRun) await askAgentToReloadClusterKey(file.socket)
  const tags = hashNodeIdsWithKey(change.key, idsOf(nodes))
  const roster = new Set(change.roster)
  const remaining = new Set((await fetchNodes(file.socket)).map(({ node }) => node))
  const dropped = nodes.filter(({ node, self }, at) =>
    steps.isDryRun ? !self && !roster.has(tags[at] ?? '') : !remaining.has(node),
  )
  for (const { name, node } of dropped)
    steps.print('cluster', `${steps.isDryRun ? 'would lock' : 'locked'} out ${name} (${node})`)
}

function reportPendingHosts(staying: readonly PeerInfo[], steps: StepReporter): void {
  const others = staying.filter(({ self }) => !self).map(({ name }) => name)
  if (others.length > 0) steps.print('cluster', `waits for ${formatShortList(others.sort())}`)
}
