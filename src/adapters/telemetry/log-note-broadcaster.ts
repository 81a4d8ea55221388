/** Passes each note (an event reported to the operator) to the log, the metrics and subscribers. */

import type { LogNote } from '../../core/vocabulary/note.ts'
import type { AgentControl } from '../../ports/agent-control.ts'
import type { Telemetry } from '../../ports/telemetry.ts'

export type LogNoteBroadcaster = Telemetry & Pick<AgentControl, 'watch'>

/**
 * Forwards each log event to all sinks and listeners. If a listener throws, the error goes to `onListenerError`, and
 * the other listeners still get the event.
 */
export function createLogNoteBroadcaster(
  sinks: readonly Telemetry[],
  onListenerError: (thrown: unknown) => void,
): LogNoteBroadcaster {
  const listeners = new Set<(note: LogNote) => void>()
  return {
    note: (note) => {
      for (const sink of sinks) sink.note(note)
      for (const listener of listeners) {
        try {
          listener(note)
        } catch (thrown) {
          onListenerError(thrown)
        }
      }
    },
    watch: (listener) => {
      // Wrap the listener, so that two subscriptions of the same function can be cancelled separately.
      const subscription = (note: LogNote): void => listener(note)
      listeners.add(subscription)
      return () => {
        listeners.delete(subscription)
      }
    },
  }
}
