/** The list of events, latest first. */

import { useSignal } from '@preact/signals'
import { formatCount, formatLocalTime } from './format.ts'
import { events, missedEventCount, type NumberedLogEvent } from './subscription.ts'

export function EventsSection() {
  const pausedAtEvent = useSignal<number | undefined>(undefined)
  const warningsOnly = useSignal(false)
  const latest = events.value.at(-1)?.number ?? 0
  const until = pausedAtEvent.value ?? latest
  const shown = events.value
    .filter(({ number, level }) => number <= until && (!warningsOnly.value || level !== 'info'))
    .slice(-maxShownEvents)
    .reverse()
  return (
    <section aria-labelledby="events">
      <div class="head">
        <h2 id="events">Events</h2>
        <p>
          {pausedAtEvent.value === undefined
            ? 'as they happen'
            : `held, ${formatCount(latest - until, 'new event')}`}
          {missedEventCount.value > 0 &&
            `; ${formatCount(missedEventCount.value, 'event')} went by too fast to show`}
        </p>
        <label>
          <input
            type="checkbox"
            onChange={({ currentTarget }) => {
              warningsOnly.value = currentTarget.checked
            }}
          />
          warnings only
        </label>
        <button
          type="button"
          aria-pressed={pausedAtEvent.value !== undefined}
          onClick={() => {
            pausedAtEvent.value = pausedAtEvent.value === undefined ? latest : undefined
          }}
        >
          Hold
        </button>
      </div>
      <div
        class="log"
        role="log"
        aria-live="off"
        tabIndex={0}
        aria-label="Events, the latest first"
      >
        {shown.length === 0 ? (
          <p class="hint">Nothing yet.</p>
        ) : (
          shown.map((event) => <Event key={event.number} event={event} />)
        )}
      </div>
    </section>
  )
}

function Event({
  event: { time, level, code, message, mend: fix },
}: {
  readonly event: NumberedLogEvent
}) {
  return (
    <p class={`event ${level}`}>
      <time class="mono" dateTime={time}>
        {formatLocalTime(time)}
      </time>
      <b>{level}</b>
      <span>
        {message} <small class="mono">{code}</small>
        {fix !== '' && <span class="fix">{fix}</span>}
      </span>
    </p>
  )
}

const maxShownEvents = 100
