/** Shows what `starling explain` says about an address, a prefix, a node or a container. */

import { useEffect, useRef } from 'preact/hooks'
import { currentExplanation, showExplanation } from './explanation-state.ts'
import { formatLocalTime } from './format.ts'
import { HyperlinkToExplanation } from './lists.tsx'
import { nodes } from './subscription.ts'

export function SearchForm() {
  return (
    <search>
      <form
        onSubmit={(event) => {
          event.preventDefault()
          const field = event.currentTarget.elements.namedItem('of') as HTMLInputElement
          const of = field.value.trim()
          if (of !== '') showExplanation(of)
        }}
      >
        <label for="of">Explain</label>
        <input
          id="of"
          name="of"
          type="search"
          autocomplete="off"
          autocapitalize="off"
          spellcheck={false}
          placeholder="address, prefix or name"
        />
        <button type="submit">Explain</button>
      </form>
    </search>
  )
}

export function Explanation() {
  const { of, answer } = currentExplanation.value
  const section = useRef<HTMLElement>(null)
  useEffect(() => {
    // Scroll to the result, because the click may have been far away on the page.
    if (of !== '') section.current?.scrollIntoView({ block: 'nearest' })
  }, [of, answer])
  const subject = nodes.value.get(of)?.name ?? of
  const hint = of
    ? `Asking about ${subject} …`
    : 'Search for an address, a prefix, a node or a container, or choose a subnet on the map.'
  return (
    <section ref={section} aria-labelledby="explained">
      <div class="head">
        <h2 id="explained">{subject || 'Explain'}</h2>
        {answer && <p>{`as of ${formatLocalTime(answer.at)}`}</p>}
      </div>
      <div role="status" class="answer">
        {answer && 'rows' in answer ? (
          <dl>
            {answer.rows.map(([label, text]) => (
              <div key={`${label} ${text}`}>
                <dt>{label}</dt>
                <dd>{text.split(prefixPattern).map(linkPrefixes)}</dd>
              </div>
            ))}
          </dl>
        ) : (
          (answer?.problem ?? hint)
        )}
      </div>
    </section>
  )
}

const prefixPattern = /(?<=^| )([\da-f]*[.:][\da-f.:]+\/\d+)/

/** `split` puts the matches at the odd positions. */
const linkPrefixes = (text: string, at: number) =>
  at % 2 === 1 ? <HyperlinkToExplanation key={at} of={text} /> : text
