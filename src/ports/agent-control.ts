/** The interface through which the API reads the agent's state and sends it commands. */

import type { CommandResult } from '../core/effect.ts'
import type { Command } from '../core/event.ts'
import type { Note } from '../core/note.ts'
import type { AgentView } from '../core/view.ts'

export interface AgentControl {
  view(): AgentView
  /** Runs a command. Never rejects: a failure is reported in the result. */
  command(command: Command): Promise<CommandResult>
  /** Calls `listener` for every log event until the returned function is called. */
  watch(listener: (note: Note) => void): () => void
}
