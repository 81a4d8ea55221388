/** The page's tables of nodes, routes, names, claims and leases. Rows with problems come first. */

import { computed, type Signal, useSignal } from '@preact/signals'
import { describePath } from '../../../core/text/path.ts'
import { formatDuration, formatLiveness } from '../../../messages/status/format.ts'
import {
  formatPathState,
  formatRtt,
  formatTimeSinceLastReply,
} from '../../../messages/status/path.ts'
import { formatPeerState, unresponsiveNodeCounts } from '../../../messages/status/peer.ts'
import { formatRouteState, formatWantedRoute } from '../../../messages/status/route.ts'
import type { LeaseInfo, PathInfo, PeerInfo, RouteInfo } from '../../../wire/proto/starling.ts'
import type { ClaimOnPoolMap, NamedContainerRow } from '../messages.ts'
import { showExplanation } from './explanation-state.ts'
import {
  formatCount,
  formatKernelRouteCell,
  formatLeaseHolder,
  formatLocalTime,
  formatWithThousandsSeparators,
} from './format.ts'
import { colourIndexForNode } from './paint.ts'
import {
  agentWallClock,
  claims,
  excludedPrefixes,
  leases,
  names,
  nodes,
  routes,
  shownAgentStatus,
} from './subscription.ts'
import { Table, type WebPageTableColumn } from './table.tsx'

/** A link that opens the explanation of an address, prefix or node. */
export function HyperlinkToExplanation({
  of,
  children = of,
}: {
  readonly of: string
  readonly children?: string
}) {
  return (
    <a
      href={`#${encodeURIComponent(of)}`}
      onClick={(event) => {
        event.preventDefault()
        showExplanation(of)
      }}
    >
      {children}
    </a>
  )
}

const nodeRows = computed(() =>
  [...nodes.value.values()].sort(
    (a, b) =>
      rank(a) - rank(b) || Number(b.self) - Number(a.self) || compareNatural(a.name, b.name),
  ),
)

const rank = (peer: PeerInfo): number => {
  if (!peer.self && peer.liveness !== 'alive') return 0
  if (peer.paths.some(({ state }) => state === 'silent')) return 0
  return peer.digest === 'different' && !peer.self ? 1 : 2
}

/** Sorts node-9 before node-10. */
export const compareNatural = new Intl.Collator('en', { numeric: true }).compare

export function NodesSection() {
  const filter = useSignal('')
  const wanted = filter.value.trim().toLowerCase()
  const rows = nodeRows.value.filter(
    ({ name, subnets, node }) =>
      wanted === '' || [name, node, ...subnets].some((text) => text.toLowerCase().includes(wanted)),
  )
  const { missed, nodes: total = 0, peersConnected = 0 } = shownAgentStatus.value ?? {}
  const down = missed ? unresponsiveNodeCounts(missed) : []
  return (
    <section aria-labelledby="nodes">
      <div class="head">
        <h2 id="nodes">Nodes</h2>
        <p>
          {[
            formatCount(total, 'node'),
            `${formatWithThousandsSeparators(peersConnected)} connected`,
            ...down.map(([count, words]) => `${formatWithThousandsSeparators(count)} ${words}`),
          ].join(', ')}
        </p>
        <FilterInput label="Filter nodes" text={filter} />
      </div>
      <Table
        label="Nodes"
        rows={rows}
        total={wanted === '' ? (shownAgentStatus.value?.totals.nodes ?? 0) : rows.length}
        columns={nodeColumns}
        keyOf={({ node }) => node}
        emptyMessage="No node matches."
      />
    </section>
  )
}

export function FilterInput({
  label,
  text,
}: {
  readonly label: string
  readonly text: Signal<string>
}) {
  return (
    <input
      type="search"
      aria-label={label}
      placeholder="Filter"
      onInput={({ currentTarget }) => {
        text.value = currentTarget.value
      }}
    />
  )
}

const nodeColumns: readonly WebPageTableColumn<PeerInfo>[] = [
  {
    title: 'Node',
    class: 'name',
    cell: ({ name, node }) => (
      <>
        <i class="swatch" style={{ background: `var(--tint-${colourIndexForNode(node)})` }} />{' '}
        <HyperlinkToExplanation of={node}>{name}</HyperlinkToExplanation>
      </>
    ),
  },
  { title: 'State', cell: (peer) => <PeerStateLabel peer={peer} /> },
  { title: 'Path', cell: (peer) => <Paths peer={peer} /> },
  {
    title: 'Subnet',
    class: 'mono',
    cell: ({ subnets }) => subnets.map((each) => <HyperlinkToExplanation key={each} of={each} />),
  },
  { title: 'Version', cell: ({ software }) => software },
]

function Paths({ peer: { paths, nextHops } }: { readonly peer: PeerInfo }) {
  if (paths.length === 0) return <small>{`at ${nextHops.join(' ')}`}</small>
  return paths.map((path) => (
    <div key={path.family}>
      {`${paths.length > 1 ? `IPv${path.family} ` : ''}${describePath(path)}, `}
      <span class={`state ${path.state === 'silent' ? 'bad' : 'quiet'}`}>
        {formatPathState(path)}
      </span>
    </div>
  ))
}

function PeerStateLabel({ peer }: { readonly peer: PeerInfo }) {
  const tone =
    peer.self || peer.liveness === 'alive'
      ? peer.digest === 'different'
        ? 'warn'
        : 'quiet'
      : peer.liveness === 'suspect' || peer.liveness === 'agent-down'
        ? 'warn'
        : 'bad'
  return (
    <span class={`state ${tone}`}>
      {formatPeerState(peer)}
      {!peer.self && peer.liveness !== 'alive' && <DowntimeDetails peer={peer} />}
    </span>
  )
}

function DowntimeDetails({ peer: { since, missedBy } }: { readonly peer: PeerInfo }) {
  const by = missedBy.slice(0, 2).join(', ') + (missedBy.length > 2 ? ', …' : '')
  return (
    <>
      {` ${formatDuration(agentWallClock.value - Date.parse(since))}`}
      {by !== '' && <small class="by">{` by ${by}`}</small>}
    </>
  )
}

const isRouteHealthy = ({ state, path }: RouteInfo): boolean =>
  state === 'installed' && path?.state !== 'silent'

const routeRows = computed(() =>
  [...routes.value.values()].sort((a, b) => Number(isRouteHealthy(a)) - Number(isRouteHealthy(b))),
)

export function RoutesSection() {
  const rows = routeRows.value
  const differing = rows.filter((route) => !isRouteHealthy(route)).length
  return (
    <section aria-labelledby="routes">
      <div class="head">
        <h2 id="routes">Routes</h2>
        <p>
          {`${formatCount(shownAgentStatus.value?.routes.wanted ?? 0, 'route')} wanted (RIB), ${formatWithThousandsSeparators(shownAgentStatus.value?.routes.installed ?? 0)} in the kernel (FIB), `}
          {differing === 0
            ? 'none differs'
            : `${formatWithThousandsSeparators(differing)} to look at`}
        </p>
      </div>
      <Table
        label="Routes, those that differ first"
        rows={rows}
        total={shownAgentStatus.value?.totals.routes ?? 0}
        columns={routeColumns}
        keyOf={({ prefix, node, kind, kernel }) => `${prefix} ${node} ${kind} ${kernel?.metric}`}
        emptyMessage="No routes: no other node announces any."
      />
    </section>
  )
}

const ownerColumn: WebPageTableColumn<Record<'name' | 'node', string>> = {
  title: 'Node',
  class: 'name',
  cell: ({ name, node }) =>
    node === '' ? '–' : <HyperlinkToExplanation of={node}>{name || node}</HyperlinkToExplanation>,
}

const routeColumns: readonly WebPageTableColumn<RouteInfo>[] = [
  { title: 'Prefix', class: 'mono', cell: ({ prefix }) => <HyperlinkToExplanation of={prefix} /> },
  ownerColumn,
  { title: 'Wanted (RIB)', class: 'mono', cell: (route) => formatWantedRoute(route) || '–' },
  { title: 'Kernel (FIB)', class: 'mono', cell: formatKernelRouteCell },
  { title: 'Path', cell: ({ path }) => (path ? <Path path={path} /> : '–') },
  {
    title: 'State',
    cell: ({ state, reason, mend: fix }) => (
      <span
        class={`state ${state === 'installed' ? 'quiet' : state === 'missing' ? 'warn' : 'bad'}`}
      >
        {formatRouteState(state)}
        {reason !== '' && <small>{` ${reason}${fix === '' ? '' : ` → ${fix}`}`}</small>}
      </span>
    ),
  },
]

function Path({ path }: { readonly path: PathInfo }) {
  const facts = [
    `MTU ${path.mtu}`,
    formatRtt(path),
    formatTimeSinceLastReply(path, agentWallClock.value),
  ]
  return (
    <span class={`state ${path.state === 'silent' ? 'bad' : 'quiet'}`}>
      {formatPathState(path)}
      <small>{` ${facts.filter(Boolean).join(', ')}`}</small>
    </span>
  )
}

const nameRows = computed(() =>
  [...names.value.values()].sort((a, b) => compareNatural(a.names[0] ?? '', b.names[0] ?? '')),
)

const nodeNameOf = (node: string): string => nodes.value.get(node)?.name ?? node

export function NamesSection({ domain }: { readonly domain: string }) {
  const filter = useSignal('')
  const wanted = filter.value.trim().toLowerCase()
  const all = nameRows.value
  const rows = all.filter((row) =>
    [...row.names, ...row.addresses, nodeNameOf(row.node)].some((text) =>
      text.toLowerCase().includes(wanted),
    ),
  )
  return (
    <section aria-labelledby="names">
      <div class="head">
        <h2 id="names">Names</h2>
        <p>
          {`${formatCount(all.length, 'container')} in ${domain}`}
          {shownAgentStatus.value?.hasMoreNames &&
            '; the cluster has more, and starling names lists all'}
        </p>
        <FilterInput label="Filter names" text={filter} />
      </div>
      <Table
        label="Names of containers"
        rows={rows}
        columns={nameColumns}
        keyOf={({ addresses }) => addresses.join()}
        emptyMessage={
          all.length === 0 ? 'No container has a name.' : 'No container in this list matches.'
        }
      />
    </section>
  )
}

const nameColumns: readonly WebPageTableColumn<NamedContainerRow>[] = [
  { title: 'Names', cell: (row) => row.names.join(', ') },
  {
    title: 'Address',
    class: 'mono',
    cell: ({ addresses }) =>
      addresses.map((each) => <HyperlinkToExplanation key={each} of={each} />),
  },
  {
    title: 'Node',
    class: 'name',
    cell: ({ node }) => (
      <HyperlinkToExplanation of={node}>{nodeNameOf(node)}</HyperlinkToExplanation>
    ),
  },
]

export function LeasesSection() {
  const rows = [...leases.value.values()]
  return (
    <section aria-labelledby="leases">
      <div class="head">
        <h2 id="leases">Leases of this host</h2>
        {shownAgentStatus.value?.subnets.map(({ prefix, used, resting, withheld, free, size }) => (
          <p key={prefix}>
            <span class="mono">{prefix}</span>
            {`: ${formatWithThousandsSeparators(used)} used, ${formatWithThousandsSeparators(resting)} resting, `}
            {withheld > 0 && `${formatWithThousandsSeparators(withheld)} left to other hosts, `}
            {`${formatWithThousandsSeparators(free)} free of ${formatWithThousandsSeparators(size)}`}
          </p>
        ))}
      </div>
      <Table
        label="Leases of this host"
        rows={rows}
        total={shownAgentStatus.value?.totals.leases ?? 0}
        columns={leaseColumns}
        keyOf={({ address }) => address}
        emptyMessage="Nobody holds an address of this host."
      />
    </section>
  )
}

const leaseColumns: readonly WebPageTableColumn<LeaseInfo>[] = [
  {
    title: 'Address',
    class: 'mono',
    cell: ({ address }) => <HyperlinkToExplanation of={address} />,
  },
  { title: 'Holder', cell: formatLeaseHolder },
  { title: 'Interface', cell: (lease) => lease.interface },
  { title: 'Since', cell: ({ since }) => formatLocalTime(since) },
  {
    title: 'Standing',
    cell: ({ standing, lostTo }) => (standing === 'lost' ? `lost to ${lostTo}` : standing),
  },
]

/** Shows the contents of the pool map as tables: the claimed subnets and the excluded prefixes. */
export function ClaimsTable() {
  return (
    <details>
      <summary>{`The map as a table: ${formatCount(claims.value.size, 'claim')}, ${formatCount(excludedPrefixes.value.size, 'excluded prefix', 'excluded prefixes')}`}</summary>
      <Table
        label="Claims"
        rows={[...claims.value.values()]}
        total={shownAgentStatus.value?.totals.claims ?? 0}
        columns={claimColumns}
        keyOf={({ prefix, node }) => `${prefix} ${node}`}
        emptyMessage="Nobody claims a subnet."
      />
      <Table
        label="Excluded prefixes"
        rows={[...excludedPrefixes.value.values()]}
        columns={[
          {
            title: 'Excluded',
            class: 'mono',
            cell: ({ prefix }) => <HyperlinkToExplanation of={prefix} />,
          },
          {
            title: 'Used by the hosts of',
            cell: ({ by, nodes: count }) =>
              by.join(', ') + (count > by.length ? ` and ${count - by.length} more` : ''),
          },
        ]}
        keyOf={({ prefix }) => prefix}
        emptyMessage="Nothing is excluded."
      />
    </details>
  )
}

const claimColumns: readonly WebPageTableColumn<ClaimOnPoolMap>[] = [
  { title: 'Subnet', class: 'mono', cell: ({ prefix }) => <HyperlinkToExplanation of={prefix} /> },
  ownerColumn,
  {
    title: 'State',
    cell: ({ node, own, state, standing }) => {
      const liveness = own ? 'alive' : (nodes.value.get(node)?.liveness ?? 'alive')
      return [
        own ? 'this node' : '',
        state,
        standing === 'winner' ? '' : standing,
        liveness === 'alive' ? '' : formatLiveness(liveness),
      ]
        .filter((word) => word !== '')
        .join(', ')
    },
  },
  {
    title: 'Since',
    cell: ({ confirmedAt }) => (confirmedAt === '' ? '–' : formatLocalTime(confirmedAt)),
  },
  { title: 'Fence', cell: ({ fence }) => fence },
]
