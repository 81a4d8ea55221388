/** Tests waiting, watching and refusals over the API. */

import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { after, afterEach, before, describe, test } from 'node:test'
import grpc from '@grpc/grpc-js'
import { until } from '../../simulations/lab/poll.ts'
import { type ApiClient, type ApiError, connectApi } from '../../src/api/client.ts'
import {
  buildOperatorGrpcService,
  findGrpcMethodOrThrow,
  grpcServiceNames,
} from '../../src/api/service.ts'
import { type EventStream, streamLogNotes } from '../../src/api/stream-log-notes.ts'
import type { LogNote } from '../../src/core/vocabulary/note.ts'
import { defaultNoteFormatter } from '../../src/messages/catalogue.ts'
import type { EventInfo } from '../../src/wire/proto/starling.ts'
import { type FakeAgent, healthyView, startFakeAgent, viewWithProblems } from '../cli/fake-agent.ts'

let agent: FakeAgent
let client: ApiClient
before(async () => {
  agent = await startFakeAgent()
  client = await connectApi(agent.socket)
})
after(async () => {
  client.close()
  await agent.stop()
})
afterEach(() => {
  agent.view = healthyView()
  agent.resultFor = (command) => ({ ok: true, message: `did ${command.type}` })
  agent.checkKeyFile = async () => {}
  agent.commands.length = 0
})

describe('a waiting status', () => {
  test('is answered at once if the agent has converged', async () => {
    const status = await client.call('Status', { wait: true, timeoutMs: 60_000 }, 5_000)
    assert.equal(status.convergence.converged, true)
    assert.deepEqual(agent.commands, [])
  })

  test('is answered when an event says that the agent has converged', async () => {
    agent.view = viewWithProblems()
    agent.resultFor = () => {
      // The first probe shows that the wait has begun.
      agent.view = healthyView()
      agent.emitNote({ code: 'in-sync', by: 'peer' })
      return { ok: true, message: '' }
    }
    const status = await client.call('Status', { wait: true, timeoutMs: 60_000 }, 5_000)
    assert.equal(status.convergence.converged, true)
    assert.deepEqual(agent.commands, [{ type: 'probe' }])
    assert.equal(agent.watcherCount(), 0)
  })

  test('is answered without an event once a probe has made the digests equal', async () => {
    agent.view = viewWithProblems()
    agent.resultFor = () => {
      if (agent.commands.length === 2) agent.view = healthyView()
      return { ok: true, message: '' }
    }
    const begun = performance.now()
    await client.call('Status', { wait: true, timeoutMs: 60_000 }, 5_000)
    assert.deepEqual(
      agent.commands.map(({ type }) => type),
      ['probe', 'probe'],
    )
    assert.ok(performance.now() - begun >= 249, 'probes are at least 250 ms apart')
  })

  test('keeps waiting if the agent gets new work while its key file is checked', async () => {
    agent.checkKeyFile = async () => {
      agent.view = viewWithProblems()
    }
    agent.resultFor = () => {
      agent.view = healthyView()
      return { ok: true, message: '' }
    }
    const status = await client.call('Status', { wait: true, timeoutMs: 60_000 }, 5_000)
    assert.equal(status.convergence.converged, true)
  })

  test('keeps waiting if the agent gets new work just as the wait ends', async () => {
    agent.view = viewWithProblems()
    agent.resultFor = () => {
      if (agent.commands.length > 1) {
        agent.view = healthyView()
      } else {
        // Only the next reader of this view finds the agent converged.
        agent.view = {
          ...healthyView(),
          get convergence() {
            agent.view = viewWithProblems()
            return healthyView().convergence
          },
        }
      }
      return { ok: true, message: '' }
    }
    const status = await client.call('Status', { wait: true, timeoutMs: 60_000 }, 5_000)
    assert.equal(status.convergence.converged, true)
  })

  test('is answered at its timeout in any case', async () => {
    agent.view = viewWithProblems()
    const status = await client.call('Status', { wait: true, timeoutMs: 50 }, 5_000)
    assert.equal(status.convergence.converged, false)
    assert.equal(agent.watcherCount(), 0)
  })

  test('is dropped when its caller goes away', async () => {
    agent.view = viewWithProblems()
    const impatient = new grpc.Client(`unix:${agent.socket}`, grpc.credentials.createInsecure())
    const { requestSerialize, responseDeserialize } = findGrpcMethodOrThrow(
      buildOperatorGrpcService([]),
      'Status',
    )
    const request = { wait: true, timeoutMs: 60_000 }
    const path = `/${grpcServiceNames.operator}/Status`
    const call = impatient.makeUnaryRequest(
      path,
      requestSerialize,
      responseDeserialize,
      request,
      () => {},
    )
    await until('the call waits', async () => agent.watcherCount() === 1)
    call.cancel()
    await until('the wait has ended', async () => agent.watcherCount() === 0, 10_000)
    impatient.close()
  })

  test('leaves room for others: too many at once are refused', async () => {
    agent.view = viewWithProblems()
    const many = await Promise.allSettled(
      Array.from({ length: 70 }, () =>
        client.call('Status', { wait: true, timeoutMs: 2_000 }, 10_000),
      ),
    )
    const refused = many.filter(({ status }) => status === 'rejected')
    assert.equal(refused.length, 6)
    assert.equal(
      ((refused[0] as PromiseRejectedResult).reason as ApiError).code,
      'too-many-callers',
    )
  })
})

describe('a command', () => {
  test('reaches the agent parsed', async () => {
    const { message } = await client.call('Announce', { prefix: 'fd00:1::/48' }, 5_000)
    assert.equal(message, 'did announce')
    const [command] = agent.commands
    assert.equal(command?.type === 'announce' && command.prefix.length, 48)
  })

  test('with an invalid prefix is refused before it reaches the agent', async () => {
    await assert.rejects(client.call('Announce', { prefix: '10.1.2.3/8' }, 5_000), {
      code: 'invalid-prefix',
      message: '10.1.2.3/8 has host bits set: write 10.0.0.0/8',
    })
    assert.deepEqual(agent.commands, [])
  })

  test("that the agent refuses returns the agent's code and message", async () => {
    const refusal = { code: 'unknown-node', message: 'no node is named z – see peers' } as const
    agent.resultFor = () => ({ ok: false, ...refusal })
    await assert.rejects(client.call('Evict', { node: 'z' }, 5_000), refusal)
  })
})

describe('watching', () => {
  test('delivers every event from its start on', async () => {
    const events: EventInfo[] = []
    const stop = new AbortController()
    await client.watch(
      stop.signal,
      () => {
        agent.emitNote({ code: 'node-joined', node: agent.view.self, name: 'b' })
        agent.emitNote({ code: 'kernel-forbidden' })
      },
      (event) => {
        events.push(event)
        if (events.length === 2) stop.abort()
      },
    )
    assert.deepEqual(
      events.map(({ code, level, fields }) => [code, level, JSON.parse(fields)]),
      [
        ['node-joined', 'info', { node: agent.view.self, name: 'b' }],
        ['kernel-forbidden', 'error', {}],
      ],
    )
    assert.match(events[0]?.time ?? '', /^\d{4}-\d\d-\d\dT.*Z$/)
    assert.notEqual(events[1]?.mend, '')
  })

  // Without the limit, a missing event would make the test wait for ever.
  const bounded = { timeout: 20_000 }
  test('begins with recent events if asked to, without gaps or repetitions', bounded, async () => {
    agent.recentNotes = ['b', 'c', 'd'].map((name, index) => ({
      note: { code: 'bridge-failed', name, error: '' },
      timeMs: index,
    }))
    const events: EventInfo[] = []
    const stop = new AbortController()
    await client.watch(
      stop.signal,
      () => agent.emitNote({ code: 'bridge-failed', name: 'e', error: '' }),
      (event) => {
        events.push(event)
        if (events.length === 3) stop.abort()
      },
      { last: 2 },
    )
    assert.deepEqual(
      events.map(({ fields }) => JSON.parse(fields).name),
      ['c', 'd', 'e'],
    )
    const remembered = await client.call('Events', { last: 0 }, 5_000)
    assert.deepEqual(
      remembered.events.map(({ time }) => time),
      [0, 1, 2].map((ms) => `1970-01-01T00:00:00.00${ms}Z`),
    )
  })

  test('too slowly loses the oldest events and reports how many', () => {
    const written: EventInfo[] = []
    const stream: EventStream = Object.assign(new EventEmitter(), {
      write: (message: EventInfo) => {
        written.push(message)
        return false
      },
      end: () => {},
    })
    let listener: (note: LogNote) => void = () => {}
    const stop = streamLogNotes(
      {
        describe: defaultNoteFormatter,
        agentControl: {
          view: healthyView,
          command: async () => ({ ok: true, message: '' }),
          watch: (wanted) => {
            listener = wanted
            return () => {
              listener = () => {}
            }
          },
        },
      },
      stream,
    )
    const send = (name: string): void => listener({ code: 'bridge-failed', name, error: '' })
    for (let index = 0; index < 1_000; index += 1) send(`${index}`)
    for (let index = 0; index < 300; index += 1) stream.emit('drain')
    assert.equal(written.length, 257)
    assert.deepEqual(
      written.slice(0, 3).map(({ dropped, fields }) => [dropped, JSON.parse(fields).name]),
      [
        [0, '0'],
        [743, '744'],
        [0, '745'],
      ],
    )
    stop()
    send('late')
    stream.emit('drain')
    assert.equal(written.length, 257)
  })
})
