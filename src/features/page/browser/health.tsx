/** The health of all hosts, as `starling status --cluster` shows it. */

import {
  displayStyleForHostState,
  summarizeClusterHealth,
} from '../../../messages/status/cluster.ts'
import type { HostHealthInfo } from '../../../wire/proto/starling.ts'
import { HyperlinkToExplanation } from './lists.tsx'
import { health, silentSince } from './subscription.ts'
import { Table, type WebPageTableColumn } from './table.tsx'

export function HealthSection() {
  const { value } = health
  const isKnown = value !== null && !silentSince.value
  const pending = silentSince.value ? 'unknown: the agent does not answer' : 'asking all hosts …'
  return (
    <section aria-labelledby="health">
      <div class="head">
        <h2 id="health">Health</h2>
        <p>{isKnown ? summarizeClusterHealth(value).text : pending}</p>
      </div>
      {isKnown && (
        <Table
          label="Health of all hosts"
          rows={value.hosts}
          columns={columns}
          keyOf={({ node }) => node}
          emptyMessage=""
          importantRowCount={value.hosts.filter(({ state }) => state !== 'ok').length}
        />
      )}
    </section>
  )
}

const columns: readonly WebPageTableColumn<HostHealthInfo>[] = [
  {
    title: 'Host',
    class: 'name',
    cell: ({ name, node }) => <HyperlinkToExplanation of={node}>{name}</HyperlinkToExplanation>,
  },
  {
    title: 'State',
    cell: ({ state }) => {
      const { tone, label } = displayStyleForHostState(state)
      return <span class={`state ${tone === 'good' ? 'quiet' : tone}`}>{label}</span>
    },
  },
  { title: 'Version', cell: ({ software }) => software },
  { title: 'Problems', cell: (host) => <Problems host={host} /> },
]

function Problems({ host }: { readonly host: HostHealthInfo }) {
  const more = host.problemCount - host.problems.length
  return (
    <>
      {host.problems.length === 0 && host.reason}
      {host.problems.map(({ code, message, mend: fix }) => (
        <div key={message}>
          {message} <small class="mono">{code}</small>
          {fix !== '' && <span class="fix">{fix}</span>}
        </div>
      ))}
      {more > 0 && <small>{`and ${more} more`}</small>}
    </>
  )
}
