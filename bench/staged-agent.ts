#!/usr/bin/env -S MALLOC_ARENA_MAX=1 MALLOC_TOP_PAD_=65536 node --max-semi-space-size=1 --v8-pool-size=1
/**
 * Replaces `starling.ts` in a lab and records when an announcement passes certain points of the agent. The result is
 * written next to its state directory when the agent ends. Only shared methods are wrapped. The agent's code is
 * unchanged.
 */

import { writeFileSync } from 'node:fs'
import { Socket } from 'node:net'
import { dirname, join } from 'node:path'
import { monotonicNow } from '../simulations/lab/observer.ts'
import { GossipChannel } from '../src/adapters/libp2p/gossip-channel.ts'
import { NetlinkRouteWriter } from '../src/adapters/netlink/route-writer.ts'
import { DurableFile } from '../src/adapters/store/durable-file.ts'
import { Agent } from '../src/core/agent/agent.ts'
import { type Passed, type Point, stagesFile } from './stages-file.ts'

/** More than the announcements of one run cause. */
const passedMax = 100_000

const passed: Passed[] = []
const pass = (point: Point, at = monotonicNow()) => {
  if (passed.length < passedMax) passed.push([point, at])
}
let receivedAt = 0

const { push } = Socket.prototype
Socket.prototype.push = function (this: Socket, ...words) {
  receivedAt = monotonicNow()
  return push.apply(this, words)
}

const { step } = Agent.prototype
Agent.prototype.step = function (this: Agent, event, at) {
  if (event.type === 'command') pass('commanded')
  if (event.type !== 'gossip-received') return step.call(this, event, at)
  pass('arrived', receivedAt)
  pass('stepping')
  const effects = step.call(this, event, at)
  pass('stepped')
  return effects
}

const { replace } = DurableFile.prototype
DurableFile.prototype.replace = async function (this: DurableFile, encode) {
  pass('persisting')
  await replace.call(this, encode)
  pass('persisted')
}

const { publish } = GossipChannel.prototype
GossipChannel.prototype.publish = function (this: GossipChannel, entry) {
  pass('publishing')
  publish.call(this, entry)
}

const { write } = NetlinkRouteWriter.prototype
NetlinkRouteWriter.prototype.write = async function (this: NetlinkRouteWriter, changes) {
  pass('writing')
  const written = await write.call(this, changes)
  pass('written')
  return written
}

// Not at the exit, because the signal then ends the agent at once.
process.once('SIGTERM', () => {
  const state = process.argv[process.argv.indexOf('--state-dir') + 1] ?? ''
  writeFileSync(join(dirname(state), stagesFile), JSON.stringify(passed))
})

await import('../src/starling.ts')
