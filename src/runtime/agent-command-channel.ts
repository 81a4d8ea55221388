/** Sends operators' commands to the core state machine as events, and returns its replies as promises. */

import type { CommandResult } from '../core/vocabulary/effect.ts'
import type { AgentCommand, AgentEvent } from '../core/vocabulary/event.ts'
import type { AgentControl } from '../ports/agent-control.ts'

export class AgentCommandChannel implements AgentControl {
  readonly view: AgentControl['view']
  readonly watch: AgentControl['watch']
  readonly #push: (event: AgentEvent) => void
  readonly #pendingReplies = new Map<number, (result: CommandResult) => void>()
  #nextId = 1
  #isClosed = false

  constructor(ports: Pick<AgentControl, 'view' | 'watch'> & { push: (event: AgentEvent) => void }) {
    this.view = ports.view
    this.watch = ports.watch
    this.#push = ports.push
  }

  command(command: AgentCommand): Promise<CommandResult> {
    if (this.#isClosed) return Promise.resolve(stoppingResult)
    const id = this.#nextId
    this.#nextId += 1
    return new Promise((resolve) => {
      this.#pendingReplies.set(id, resolve)
      this.#push({ type: 'command', id, command })
    })
  }

  readonly reply = (id: number, result: CommandResult): void => {
    this.#pendingReplies.get(id)?.(result)
    this.#pendingReplies.delete(id)
  }

  close(): void {
    this.#isClosed = true
    for (const resolve of this.#pendingReplies.values()) resolve(stoppingResult)
    this.#pendingReplies.clear()
  }
}

const stoppingResult: CommandResult = {
  ok: false,
  code: 'stopping',
  message: 'the agent is stopping: try again when it runs',
}
