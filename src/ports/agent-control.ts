/** The interface through which the API reads the agent's state and sends it commands. */

import type { CommandResult } from '../core/vocabulary/effect.ts'
import type { AgentCommand } from '../core/vocabulary/event.ts'
import type { LogNote } from '../core/vocabulary/note.ts'
import type { AgentView } from '../core/vocabulary/view.ts'

export interface AgentControl {
  view(): AgentView
  /** Runs a command. Never rejects: a failure is reported in the result. */
  command(command: AgentCommand): Promise<CommandResult>
  /** Calls `listener` for every log event until the returned function is called. */
  watch(listener: (note: LogNote) => void): () => void
}
