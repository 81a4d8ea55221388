/** The list of services. Those without a ready container come first. */

import { computed, useSignal } from '@preact/signals'
import type { ServiceRow } from '../messages.ts'
import { formatCount } from './format.ts'
import { compareNatural, FilterInput, HyperlinkToExplanation } from './lists.tsx'
import { services, shownAgentStatus } from './subscription.ts'
import { Table, type WebPageTableColumn } from './table.tsx'

const countReadyContainers = ({ containers }: ServiceRow): number =>
  containers.filter(({ ready }) => ready).length

const sortedServices = computed(() =>
  [...services.value.values()].sort(
    (a, b) =>
      Math.sign(countReadyContainers(a)) - Math.sign(countReadyContainers(b)) ||
      compareNatural(a.name, b.name),
  ),
)

export function ServicesSection() {
  const filter = useSignal('')
  const wanted = filter.value.trim().toLowerCase()
  const total = shownAgentStatus.value?.totals.services ?? 0
  const rows = sortedServices.value.filter(({ name, addresses }) =>
    [name, ...addresses].some((text) => text.toLowerCase().includes(wanted)),
  )
  return (
    <section aria-labelledby="services">
      <div class="head">
        <h2 id="services">Services</h2>
        <p>{formatCount(total, 'service')}</p>
        <FilterInput label="Filter services" text={filter} />
      </div>
      <Table
        label="Services"
        rows={rows}
        total={wanted === '' ? total : rows.length}
        columns={columns}
        keyOf={({ name, addresses }) => `${name} ${addresses}`}
        emptyMessage="No service in this list matches."
      />
    </section>
  )
}

const columns: readonly WebPageTableColumn<ServiceRow>[] = [
  { title: 'Service', class: 'name', cell: ({ name }) => name },
  {
    title: 'Address',
    class: 'mono',
    cell: ({ addresses }) =>
      addresses.map((each) => <HyperlinkToExplanation key={each} of={each} />),
  },
  { title: 'Ready', cell: (row) => `${countReadyContainers(row)} of ${row.containers.length}` },
  {
    title: 'LAN',
    cell: ({ lan }) =>
      lan
        .map(({ address, holders }) => `${address} on ${holders.join(' and ') || 'no host'}`)
        .join(', '),
  },
  {
    title: 'Containers',
    cell: ({ containers }) =>
      containers
        .toSorted((a, b) => Number(a.ready) - Number(b.ready))
        .slice(0, 3)
        .map(({ name, nodeName, reason }) => `${name} on ${nodeName}${reason && ` (${reason})`}`)
        .concat(containers.length > 3 ? `${containers.length - 3} more` : [])
        .join(', '),
  },
]
