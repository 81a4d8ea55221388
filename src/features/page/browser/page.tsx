/**
 * The layout of the status page. The overall status and the problems come first, then the nodes and the network paths
 * to them, then the pool map and the other tables.
 */

import { effect } from '@preact/signals'
import { render } from 'preact'
import { formatDuration } from '../../../messages/status/format.ts'
import { type NestedProblem, nestProblemsUnderCauses } from '../../../messages/status/problems.ts'
import type { WebPageStatus } from '../messages.ts'
import { EventsSection } from './events.tsx'
import { Explanation, SearchForm } from './explanation.tsx'
import { watchUrlFragment } from './explanation-state.ts'
import { formatCount, formatLocalTime, formatWithThousandsSeparators } from './format.ts'
import { HealthSection } from './health.tsx'
import { ClaimsTable, LeasesSection, NamesSection, NodesSection, RoutesSection } from './lists.tsx'
import { PoolMap } from './pool-map.tsx'
import { ServicesSection } from './services.tsx'
import type { Verdict } from './steady-verdict.ts'
import {
  agentWallClock,
  shownAgentStatus,
  silentSince,
  subscribeToAgent,
  verdict,
} from './subscription.ts'

const problemsMax = 50
const toneSymbols: Readonly<Record<Verdict['tone'], string>> = {
  good: '✓',
  warn: '!',
  bad: '✕',
  unknown: '?',
}

function Page() {
  return (
    <>
      <button type="button" class="skip" onClick={skipToMap}>
        Skip to the map
      </button>
      <header>
        <h1>
          starling <span>{shownAgentStatus.value?.name}</span>
        </h1>
        <p class="where">
          {shownAgentStatus.value &&
            `cluster ${shownAgentStatus.value.cluster}, ${shownAgentStatus.value.uplink || 'no uplink'} ${shownAgentStatus.value.nextHops.join(' ')}`}
        </p>
        <SearchForm />
      </header>
      <main>
        <ConnectionNotice />
        {shownAgentStatus.value ? (
          <PageSections head={shownAgentStatus.value} />
        ) : (
          <p class="hint">Waiting for the agent …</p>
        )}
      </main>
    </>
  )
}

/** Moves the focus to the map. An anchor link would overwrite the URL fragment, which holds the viewer's selection. */
function skipToMap(): void {
  document.querySelector<HTMLElement>('.map')?.focus()
}

function ConnectionNotice() {
  const { value } = silentSince
  const text = value
    ? `No word from the agent since ${formatLocalTime(value)}: the page shows the state at that time, and keeps trying.`
    : ''
  return (
    <p role="status" class={text === '' ? 'unseen' : 'lost'}>
      {text}
    </p>
  )
}

function PageSections({ head: known }: { readonly head: WebPageStatus }) {
  return (
    <>
      <OverallStatus head={known} />
      <HealthSection />
      <div class="two">
        <NodesSection />
        <div class="column">
          <section aria-labelledby="map-of-pool">
            <div class="head">
              <h2 id="map-of-pool">Pool</h2>
              <p>
                {known.pools
                  .map(
                    ({ prefix, subnets, subnetLength }) =>
                      `${prefix} in ${formatWithThousandsSeparators(subnets)} subnets of /${subnetLength}`,
                  )
                  .join('; ')}
              </p>
            </div>
            {known.pools.map((pool, index) => (
              <PoolMap key={pool.prefix} index={index} pool={pool} />
            ))}
            <ClaimsTable />
          </section>
          <Explanation />
        </div>
      </div>
      {known.totals.services > 0 && <ServicesSection />}
      <RoutesSection />
      {known.domain && <NamesSection domain={known.domain} />}
      <div class="two even">
        <LeasesSection />
        <EventsSection />
      </div>
      <Footer head={known} />
    </>
  )
}

function OverallStatus({ head: known }: { readonly head: WebPageStatus }) {
  const { tone, label, text } = verdict.value
  const problems = nestProblemsUnderCauses(known.problems, problemsMax)
  const more = known.problemsTotal - problems.length
  return (
    <section aria-label="State" class={`verdict ${tone}`}>
      <p role="status">
        <b>
          <span aria-hidden="true">{toneSymbols[tone]}</span> {label}
        </b>{' '}
        {text}.
      </p>
      <div
        class="problems"
        role="group"
        tabIndex={problems.length > 0 ? 0 : -1}
        aria-label="List of problems"
      >
        <Problems problems={problems} />
      </div>
      {more > 0 && (
        <p class="hint">{`and ${formatWithThousandsSeparators(more)} more: starling status --json shows all`}</p>
      )}
    </section>
  )
}

/** Shows each problem nested under its cause. Only top-level problems show a fix. */
function Problems({ problems }: { readonly problems: readonly NestedProblem[] }) {
  const [{ depth } = { depth: 0 }] = problems
  const starts = problems.flatMap((problem, at) => (problem.depth === depth ? [at] : []))
  if (starts.length === 0) return null
  return (
    <ul>
      {starts.map((start, at) => {
        const [problem, ...under] = problems.slice(start, starts[at + 1])
        if (!problem) return null
        const { code, level, message, mend: fix } = problem
        return (
          <li key={start} class={level}>
            <b>{level === 'error' ? 'error' : level === 'warn' ? 'warning' : 'note'}</b>
            <div>
              {message} <small class="mono">{code}</small>
              {depth === 0 && fix !== '' && <span class="fix">{fix}</span>}
              <Problems problems={under} />
            </div>
          </li>
        )
      })}
    </ul>
  )
}

function Footer({ head: known }: { readonly head: WebPageStatus }) {
  return (
    <footer>
      <p>
        {`starling ${known.software}, ${known.phase}, up ${formatDuration(agentWallClock.value - known.bootedAtMs)}, incarnation ${known.incarnation}, ${formatCount(known.tombstones, 'tombstone')}, digest `}
        <span class="mono">{known.digest.slice(0, 16)}</span>
      </p>
      {known.inabilities.map(({ code, message, mend: fix }) => (
        <p key={code}>
          {`Limits: ${message}`} <span class="fix">{fix}</span>
        </p>
      ))}
    </footer>
  )
}

effect(() => {
  const known = shownAgentStatus.value
  if (known) document.title = `${toneSymbols[verdict.value.tone]} ${known.name} · starling`
})
effect(() => {
  document.body.classList.toggle('stale', silentSince.value !== undefined)
})
render(<Page />, document.body)
void subscribeToAgent()
watchUrlFragment()
