/** Implements `starling key rotate`, `switch` and `show`. */

import { randomBytes } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { ApiError, withApiClient } from '../../api/client.ts'
import type { ProblemCode } from '../../core/note.ts'
import {
  type NodeId,
  predatesHealthAndKeyRotation,
  recordLimits,
} from '../../core/records/record.ts'
import { formatCountedNoun, formatShortList } from '../../core/text/listed.ts'
import {
  type ClusterKeyChange,
  encodeKeyChange,
  hashNodeIdsWithKey,
  parseKeyChange,
} from '../../wire/cluster-key.ts'
import { decodeText } from '../../wire/files/text.ts'
import {
  applyKeyChange,
  classifyKeyChange,
  createKeyChange,
  type KeyChangeClassification,
} from '../../wire/key-history.ts'
import type { PeerInfo, StatusResponse } from '../../wire/proto/starling.ts'
import { CommandError, type CommonOptions, exitCode, fetchStatus, printJson } from '../session.ts'
import { withSettingsLock } from '../settings-file.ts'
import { StepReporter } from '../steps.ts'
import { fetchNodes } from '../up/running-agent.ts'
import { findKeyFile, type KeyFile, ownNodeId, reloadKey, writeKeyFile } from './key-file.ts'

export interface KeyCommandOptions extends CommonOptions {
  readonly dryRun?: true
}

export interface RotateKeyOptions extends KeyCommandOptions {
  readonly without?: readonly string[]
}

export async function rotateKey(options: RotateKeyOptions): Promise<number> {
  const steps = StepReporter.of(options)
  const change = await withKeyFile(options, async (file) => {
    const { status } = file
    if (!status)
      throw new CommandError(
        'unreachable',
        'only a running agent knows which hosts are in the cluster: start it, or use another host',
      )
    const nodes = await fetchNodes(options.socket)
    const leaving = (options.without ?? []).map((text) => nodeNamed(text, nodes))
    refuseUntimely(status, leaving, steps)
    const staying = nodes.filter((node) => !leaving.includes(node))
    const change = createKeyChange(file, {
      key: randomBytes(32).toString('hex'),
      wallMs: Date.now(),
      keyIds: status.keyIds,
      staying: idsOf(staying),
      leaving: idsOf(leaving),
    })
    await apply(change, file, { steps, nodes })
    warnAbout(staying, steps)
    return change
  })
  const line = steps.isDry ? '' : lineOf(change)
  if (options.json) printJson({ steps: steps.all, ...lineJson(line) })
  else if (line) console.log(`\n${advice(change)}\n\n    ${line}`)
  return exitCode.fine
}

export async function switchToNewClusterKey(
  word: string,
  options: KeyCommandOptions,
): Promise<number> {
  const steps = StepReporter.of(options)
  const change = parseKeyChange(word === '-' ? decodeText(await buffer(process.stdin)) : word)
  if (typeof change === 'string')
    throw new CommandError(
      'usage',
      `the new key ${change}: copy it whole from starling key show on a host that has it`,
    )
  await withKeyFile(options, async (file) => {
    const standing = classifyKeyChange(change, file)
    const refusal = refusals[standing]
    if (refusal) throw new CommandError('key-refused', `nothing was changed, because ${refusal}`)
    if (change.lockedOut.some((node) => node === file.node))
      throw new CommandError(
        'key-refused',
        'nothing was changed, because the line locks this host out: if somebody else may control it, rotate the key again on another host',
      )
    const nodes = file.status ? await fetchNodes(options.socket) : []
    if (standing === 'applied') steps.print('key', 'this host has the new key already')
    else await apply(change, file, { steps, nodes })
    const forgotten = file.changes.at(-1)?.lockedOut.filter((id) => !change.lockedOut.includes(id))
    if (standing === 'winning-rival' && forgotten?.length)
      steps.print(
        'warning',
        `this line replaces another rotation, but does not lock out ${formatShortList(forgotten)}: run starling key rotate here, and its line on all other hosts`,
      )
  })
  if (options.json) printJson({ steps: steps.all })
  return exitCode.fine
}

export async function printCommandToSwitchKey(options: CommonOptions): Promise<number> {
  const change = (await findKeyFile(options)).changes.at(-1)
  if (!change)
    throw new CommandError(
      'key-refused',
      "this host's key does not come from a rotation: run starling key show on a host that has switched",
    )
  if (options.json) printJson(lineJson(lineOf(change)))
  else console.log(lineOf(change))
  return exitCode.fine
}

const refusals: Readonly<Partial<Record<KeyChangeClassification, string>>> = {
  earlier: 'the line is from an earlier rotation: starling key show prints the line of this host',
  'losing-rival':
    'two rotations began at once, and this host has the key of the later one: run the line from starling key show on all other hosts',
  foreign:
    "the line does not replace this host's key: it is from an earlier rotation or another cluster, or this host has missed a rotation and needs that line first",
}

const idsOf = (nodes: readonly PeerInfo[]): NodeId[] => nodes.map(({ node }) => node as NodeId)

const lineOf = (change: ClusterKeyChange): string =>
  `starling key switch ${encodeKeyChange(change)}`

const lineJson = (line: string) => ({
  /** The command to run on the other hosts. It contains the new key. Empty in a dry run. */
  line,
})

const advice = ({ lockedOut }: ClusterKeyChange): string =>
  `Run this on each other host${lockedOut.length > 0 ? ' that stays' : ''}, in any order. Keep it secret, because it holds the new key:`

/** This host's cluster key file, together with the status of the local agent. */
interface KeyState extends KeyFile {
  readonly socket: string
  /** Undefined if no agent runs. */
  readonly status: StatusResponse | undefined
  /** This host's node id. Undefined if no agent has ever run here. */
  readonly node: string | undefined
}

function withKeyFile<T>(
  options: KeyCommandOptions,
  use: (state: KeyState) => Promise<T>,
): Promise<T> {
  const { socket, dryRun } = options
  const run = async (): Promise<T> => {
    const file = await findKeyFile(options)
    // Make the agent reload the key file first. An earlier command may have been interrupted after writing a new key
    // but before notifying the agent.
    if (file.isRunning && !dryRun) await reloadKey(socket)
    const status = file.isRunning ? await withApiClient(socket, fetchStatus) : undefined
    if (status instanceof ApiError) throw new CommandError(status.code, status.message)
    return use({ ...file, socket, status, node: status?.node ?? (await ownNodeId(file)) })
  }
  return dryRun ? run() : withSettingsLock(socket, run)
}

/**
 * Finds a node by id, name or address. Ids take precedence, because a node can choose any name, including another
 * node's id.
 */
function nodeNamed(text: string, nodes: readonly PeerInfo[]): PeerInfo {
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

function refuseUntimely(
  status: StatusResponse,
  leaving: readonly PeerInfo[],
  steps: StepReporter,
): void {
  const refuse = (text: string) =>
    new CommandError('key-refused', `nothing was changed, because ${text}`)
  if (status.phase === 'joining')
    throw refuse('this host has not yet learned who is in the cluster: run starling status --wait')
  if (status.keyIds.length >= recordLimits.keyProofs)
    throw refuse(
      `${formatCountedNoun(status.keyIds.length - 1, 'rotation')} are unfinished: starling status names the hosts that have not switched`,
    )
  const outdated: ProblemCode = 'key-outdated'
  const problem = status.problems.find(({ code }) => code === outdated)
  if (!problem) return
  // Another node reports a newer key than ours, which normally forbids a new rotation. A compromised node could fake
  // that report to avoid being removed. So a rotation that removes nodes goes ahead, with a warning.
  if (leaving.length === 0) throw refuse(`${problem.message}: ${problem.mend}`)
  steps.print(
    'warning',
    `${problem.message}; this rotation replaces that one, so it must name all hosts that are to go`,
  )
}

async function apply(
  change: ClusterKeyChange,
  file: KeyState,
  { steps, nodes }: { readonly steps: StepReporter; readonly nodes: readonly PeerInfo[] },
): Promise<void> {
  await steps.perform('key', ['write', `a new key to ${file.path}`], () =>
    writeKeyFile(file, applyKeyChange(file, change, file.status?.keyIds)),
  )
  if (!file.isRunning)
    return steps.print('service', 'no agent runs; it takes the key when it starts')
  if (!steps.isDry) await reloadKey(file.socket)
  const tags = hashNodeIdsWithKey(change.key, idsOf(nodes))
  const roster = new Set(change.roster)
  const remaining = new Set((await fetchNodes(file.socket)).map(({ node }) => node))
  const dropped = nodes.filter(({ node, self }, at) =>
    steps.isDry ? !self && !roster.has(tags[at] ?? '') : !remaining.has(node),
  )
  for (const { name, node } of dropped)
    steps.print('cluster', `${steps.isDry ? 'would lock' : 'locked'} out ${name} (${node})`)
}

function warnAbout(staying: readonly PeerInfo[], steps: StepReporter): void {
  const others = staying.filter(({ self }) => !self)
  const namesOf = (nodes: readonly PeerInfo[]) =>
    formatShortList(nodes.map(({ name }) => name).sort())
  if (others.length > 0) steps.print('cluster', `waits for ${namesOf(others)}`)
  const old = others.filter(({ software }) => predatesHealthAndKeyRotation(software))
  if (old.length > 0)
    steps.print('warning', `upgrade starling on ${namesOf(old)} before you run the line there`)
}
