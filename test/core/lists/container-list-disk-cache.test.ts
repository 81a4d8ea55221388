/** Tests the order and the pace at which container lists are written to disk. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ContainerListDiskCache } from '../../../src/core/lists/container-list-disk-cache.ts'
import { emptyPagedList } from '../../../src/core/lists/pages.ts'
import type { NodeId } from '../../../src/core/records/record.ts'
import { AgentContext } from '../../../src/core/step/agent-context.ts'
import { makeCoreConfig, testNode } from '../fixtures.ts'

const config = makeCoreConfig(testNode(1))

/** Changes each node's lists at time 0, and returns the time of each write. Nodes in `onDisk` have a file already. */
function writesAfterChanges(
  changed: readonly string[],
  { onDisk = [], firstWriteMs = 1_000 }: { onDisk?: readonly string[]; firstWriteMs?: number } = {},
): [node: string, at: number][] {
  const timing = { ...config.timing, rememberMs: firstWriteMs }
  const context = new AgentContext({ ...config, timing }, () => 0, 0, new Map())
  const lists = [['names', emptyPagedList]] as const
  const stored = onDisk.map((node) => ({ node: node as NodeId, lists }))
  const cache = new ContainerListDiskCache(context, stored, () => lists)
  for (const node of changed) cache.scheduleWrite(node as NodeId)
  const writes: [string, number][] = []
  while (Number.isFinite(context.nextDeadline().at)) {
    context.now = context.nextDeadline().at
    context.runDueTimers()
    for (const effect of context.takeEffects()) {
      if (effect.type !== 'persist-lists') continue
      writes.push([effect.node, context.now])
      cache.handleWriteFinished(undefined)
    }
  }
  return writes
}

test('a list that is due soon does not wait behind one that changed before it', () => {
  assert.deepEqual(writesAfterChanges(['old', 'a', 'b'], { onDisk: ['old'] }), [
    ['a', 1_000],
    ['b', 1_032],
    ['old', 60_000],
  ])
})

test("this node's own lists do not wait for the rate limit", () => {
  assert.deepEqual(writesAfterChanges(['a', 'b', config.self], { firstWriteMs: 990 }), [
    ['a', 990],
    [config.self, 1_000],
    ['b', 1_022],
  ])
})
