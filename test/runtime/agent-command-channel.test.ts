/** Tests the operator's access to the agent: every command gets one answer, even from an agent that ends. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { AgentEvent } from '../../src/core/vocabulary/event.ts'
import type { AgentView } from '../../src/core/vocabulary/view.ts'
import { AgentCommandChannel } from '../../src/runtime/agent-command-channel.ts'

const view = { name: 'a' } as AgentView

function operated() {
  const pushed: AgentEvent[] = []
  const commandChannel = new AgentCommandChannel({
    view: () => view,
    watch: () => () => undefined,
    push: (event) => pushed.push(event),
  })
  return { pushed, commandChannel }
}

const idsOf = (events: readonly AgentEvent[]) =>
  events.map((event) => (event.type === 'command' ? event.id : -1))

describe('a command', () => {
  it('becomes an event, and is answered by the reply with its id', async () => {
    const { pushed, commandChannel } = operated()
    const answers = [
      commandChannel.command({ type: 'resync' }),
      commandChannel.command({ type: 'purge' }),
    ]
    assert.equal(new Set(idsOf(pushed)).size, 2)
    const [first = 0, second = 0] = idsOf(pushed)
    commandChannel.reply(second, { ok: false, code: 'left', message: 'second' })
    commandChannel.reply(first, { ok: true, message: 'first' })
    assert.deepEqual(
      (await Promise.all(answers)).map(({ message }) => message),
      ['first', 'second'],
    )
  })

  it('is answered by the first reply, and unknown replies do nothing', async () => {
    const { pushed, commandChannel } = operated()
    const answer = commandChannel.command({ type: 'resync' })
    const [id = 0] = idsOf(pushed)
    commandChannel.reply(99, { ok: true, message: 'nobody' })
    commandChannel.reply(id, { ok: true, message: 'first' })
    commandChannel.reply(id, { ok: true, message: 'second' })
    assert.equal((await answer).message, 'first')
  })

  it('is told if the agent ends first, or has ended', async () => {
    const { pushed, commandChannel } = operated()
    const waiting = commandChannel.command({ type: 'leave' })
    commandChannel.close()
    const late = commandChannel.command({ type: 'leave' })
    for (const answer of [await waiting, await late]) {
      assert.equal(answer.ok ? '' : answer.code, 'stopping')
    }
    assert.equal(pushed.length, 1)
  })
})

describe('the view', () => {
  it("is the agent's own", () => {
    const { commandChannel } = operated()
    assert.equal(commandChannel.view(), view)
  })
})
