/** Compares a real host with its row in the threat model's table of what is open by default. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { LabHost } from '../../simulations/lab/host.ts'
import { fetchProblems, runShellCommand, statusOf, until } from '../e2e/lab.ts'
import { projectRoot } from '../project-root.ts'

const table = /^## What is open by default\n\n.*\n.*\n((?:\|.*\n)+)/m.exec(
  readFileSync(join(projectRoot, 'docs/reference/threat-model.md'), 'utf8'),
)?.[1]

/** Says for each way of installing which columns are open. */
export const openByDefault: ReadonlyMap<string, readonly boolean[]> = new Map(
  (table ?? '')
    .trim()
    .split('\n')
    .map((row) => {
      const [way = '', ...cells] = row.replaceAll('`', '').slice(2, -2).split(' | ')
      return [way, cells.map((cell) => cell.startsWith('**yes**'))]
    }),
)

export interface Installation {
  /** The host's own address. */
  readonly address: string
  /** A machine on the host's LAN. */
  readonly stranger: LabHost
  /** The address of a container that serves HTTP, declares nothing, and publishes no port. */
  readonly container: string
  /** Calls a container that does not admit the caller. */
  callGuarded(): Promise<boolean>
}

export async function assertOpenAsDocumented(way: string, installed: Installation): Promise<void> {
  const observed = [
    await canJoin(installed),
    await reachesUnpublishedPort(installed),
    await installed.callGuarded(),
  ]
  assert.deepEqual(observed, openByDefault.get(way), way)
}

async function canJoin({ stranger, address }: Installation): Promise<boolean> {
  await stranger.startAgent(['--seed', address, '--bridge', 'none', '--allow-from', 'any'])
  const outcome = await until('the stranger gets an answer', async () => {
    const status = await statusOf(stranger)
    if (!status) return undefined
    if ((await stranger.routes()).length > 0) return 'joined'
    return (await fetchProblems(stranger)).has('handshake-failed') && 'refused'
  })
  await stranger.stopAgent()
  return outcome === 'joined'
}

async function reachesUnpublishedPort({
  stranger,
  address,
  container,
}: Installation): Promise<boolean> {
  await stranger.ip(`route replace ${container} via ${address}`)
  const call = `timeout 2 busybox wget -qO- http://${container}/cgi-bin/who`
  return runShellCommand(stranger, call).then(Boolean, () => false)
}
