/**
 * Tests questions to the agents along a packet's path: size and rate of answers are limited, and no answer counts as
 * unknown.
 */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { explainPath } from '../../src/api/explain-path.ts'
import { createRemoteFlowInspector, serveForwardedCalls } from '../../src/api/forward.ts'
import { buildOperatorGrpcService, findGrpcMethodOrThrow } from '../../src/api/service.ts'
import type { AgentControl } from '../../src/ports/agent-control.ts'
import type { Clock } from '../../src/ports/clock.ts'
import type { PeerRpc } from '../../src/ports/peer-rpc.ts'
import { fakeHostInspector, healthyView, nodeB, parseAddressOrThrow } from '../cli/fake-agent.ts'

const from = parseAddressOrThrow('172.16.4.7')
const to = parseAddressOrThrow('172.16.0.9')

/** A second agent on the host of `healthyView`, and the questions that wait there. */
function otherAgent() {
  let answer: (request: Uint8Array) => Promise<Uint8Array> = async () => new Uint8Array()
  const agentControl: AgentControl = {
    view: healthyView,
    command: async () => ({ ok: true, message: '' }),
    watch: () => () => undefined,
  }
  const peerRpc: PeerRpc = {
    call: (_node, _addresses, request) => answer(request),
    setCallHandler: (given) => {
      answer = given
    },
  }
  const waiting: (() => void)[] = []
  const clock: Clock = {
    now: () => 0,
    schedule: (_at, callback) => {
      waiting.push(callback)
      return () => undefined
    },
  }
  serveForwardedCalls(peerRpc, [], { agentControl, inspector: fakeHostInspector, clock })
  return { ask: createRemoteFlowInspector(peerRpc), waiting }
}

/** Answers every question with the same bytes. */
const askWho = (answer: Uint8Array) =>
  createRemoteFlowInspector({ call: async () => answer, setCallHandler: () => undefined })

const record = healthyView().own
const way = { from, to }

describe('the path between two addresses', () => {
  test("is reported by each host's agent, over the calls between agents", async () => {
    const { there, back } = await otherAgent().ask(record, way)
    assert.equal(back[0]?.code, 'source')
    assert.deepEqual(
      there.map(({ code, verdict }) => `${code} ${verdict}`),
      [
        'subnet ok',
        'route ok',
        'forwarding ok',
        'input ok',
        'firewall ok',
        'lease unknown',
        'neighbour ok',
        'reply ok',
      ],
    )
  })

  test('is reported to others only a limited number of times, at once and per second', async () => {
    const { ask, waiting } = otherAgent()
    for (let count = 0; count < 4; count += 1) await ask(record, way)
    const late = [ask(record, way), ask(record, way), ask(record, way)]
    await assert.rejects(ask(record, way), { code: 'too-many-callers' })
    assert.equal(waiting.length, 3)
    for (const begin of waiting) begin()
    for (const { there } of await Promise.all(late)) assert.equal(there.length, 8)
  })

  test('is unknown if an agent refuses to answer, and gives its reason', async () => {
    const refuse = askWho(
      Buffer.from('-[12,"unsupported","this agent does not support that call"]'),
    )
    const { hops, verdict } = await explainPath(healthyView(), { from, to }, async (node, asked) =>
      node.origin === nodeB ? refuse(node, asked) : { there: [], back: [] },
    )
    assert.equal(verdict, 'unknown')
    assert.match(hops[0]?.unanswered ?? '', /does not support that call/)
  })

  test('accepts only a limited number of steps from a peer, and only known verdicts', async () => {
    const { responseSerialize } = findGrpcMethodOrThrow(buildOperatorGrpcService([]), 'Inspect')
    const step = { code: 'x'.repeat(100), verdict: 'fine', message: 'm'.repeat(9_000), mend: '' }
    const steps = Array.from({ length: 100 }, () => step)
    const bytes = responseSerialize({ there: steps, back: [] })
    const { there: explained } = await askWho(Buffer.concat([Buffer.from('+'), bytes]))(record, way)
    assert.equal(explained.length, 16)
    assert.deepEqual(
      [explained[0]?.code.length, explained[0]?.verdict, explained[0]?.message.length],
      [32, 'unknown', 512],
    )
  })

  test('between two addresses of one host asks that host once', async () => {
    const asked: string[] = []
    const ends = { from: parseAddressOrThrow('172.16.4.7'), to: parseAddressOrThrow('172.16.4.8') }
    await explainPath(healthyView(), ends, async ({ name }) => {
      asked.push(name)
      return { there: [], back: [] }
    })
    assert.deepEqual(asked, ['b'])
  })
})
