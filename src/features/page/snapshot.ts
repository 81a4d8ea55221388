/**
 * Builds the snapshot of the agent's state that the web page shows. Each table in it is a size-limited map from a row
 * id to an API message.
 */

import { toLeaseInfoList } from '../../api/lease-views.ts'
import { readLinkNames } from '../../api/link-names.ts'
import {
  type LinkNamesByIndex,
  toClaimInfo,
  toEventInfo,
  toPeerInfo,
  toRouteInfo,
  toStatusResponse,
} from '../../api/status-response.ts'
import { clusterDomain } from '../../core/addresses/dns-names.ts'
import { exclusionsThatApplyToAnyPool } from '../../core/claims/subnets.ts'
import type { AgentView, NodeView, RouteView, SubnetClaimView } from '../../core/vocabulary/view.ts'
import type { DaemonContext } from '../../daemon/hooks.ts'
import type { LogNoteFormatter } from '../../messages/catalogue.ts'
import type { TimestampedLogNote } from '../../ports/telemetry.ts'
import type * as api from '../../wire/proto/starling.ts'
import type { ContainerNamesView, ServicesView } from '../offers.ts'
import type {
  ClaimOnPoolMap,
  ExcludedPrefixInfo,
  NamedContainerRow,
  WebPageLogEvent,
  WebPageSnapshot,
} from './messages.ts'
import { layOutPoolMap, type PoolMapLayout, poolMapCellsForPrefix } from './pool-map.ts'
import { RowCache, tableRowsMax } from './row-cache.ts'

interface HostInfo {
  readonly links: LinkNamesByIndex
  readonly inabilities: readonly api.MissingPrivilegeInfo[]
}

/** Creates the web page's data source, which builds snapshots of the agent's state and formats log events. */
export async function createWebPageDataSource({
  agentControl: { view },
  listMissingPrivileges,
  clock,
  describe,
}: Pick<DaemonContext, 'agentControl' | 'listMissingPrivileges' | 'clock' | 'describe'>) {
  const read = async (): Promise<HostInfo> => {
    const [links, missingPrivileges] = await Promise.all([readLinkNames(), listMissingPrivileges()])
    return { links, inabilities: missingPrivileges }
  }
  let host = await read()
  let readAt = clock.now()
  const refresh = async (): Promise<void> => {
    readAt = clock.now()
    host = await read()
  }
  return {
    /** Creates a snapshot function. Each call of that function returns the agent's current state. */
    createSnapshotter: () => {
      const snapshot = createSnapshotBuilder(describe)
      return () => {
        if (clock.now() >= readAt + hostInfoCacheMs) void refresh()
        return snapshot(view(), host)
      }
    },
    formatEvent: (noted: TimestampedLogNote): WebPageLogEvent | undefined => {
      const { fields, dropped, ...event } = toEventInfo(noted, describe)
      return event.level === 'debug' ? undefined : event
    },
  }
}

/**
 * Returns a function that builds a snapshot of the agent's state for the web page. Each snapshot reuses the previous
 * snapshot's objects for table rows that have not changed.
 */
export function createSnapshotBuilder(
  describe: LogNoteFormatter,
): (live: AgentView, host: HostInfo) => WebPageSnapshot {
  const nodes = new RowCache<NodeView, api.PeerInfo>()
  const claims = new RowCache<SubnetClaimView, ClaimOnPoolMap>()
  const routes = new RowCache<RouteView, api.RouteInfo>()
  let nameTable = buildNameTable(undefined)
  let serviceTable = buildServiceTable(undefined)
  return (live, host) => {
    // Take a snapshot, because the live view recomputes each property on every read.
    const view: AgentView = { ...live }
    const { own, phase, ipam, kept } = view
    const { links, inabilities } = host
    const taken = view.claims.map(({ claim }) => claim.prefix)
    const pools = own.pools.map((pool) => layOutPoolMap(pool, taken))
    const leases = [...ipam.leases(), ...kept.map(({ lease }) => lease)]
    const excluded = exclusionsOf(view, pools)
    if (nameTable.revision !== view.names?.revision) nameTable = buildNameTable(view.names)
    if (serviceTable.revision !== view.services?.revision)
      serviceTable = buildServiceTable(view.services)
    const { uptimeMs, problems, ...status } = toStatusResponse(view, 0, links, describe)
    return {
      head: {
        ...status,
        inabilities,
        problems: problems.slice(0, problemsMax),
        problemsTotal: problems.length,
        domain: view.names ? clusterDomain : '',
        hasMoreNames: nameTable.hasMore,
        bootedAtMs: own.bootedAtMs,
        pools,
        totals: {
          nodes: view.nodes.length,
          claims: view.claims.length,
          excluded: excluded.size,
          routes: view.routes.length,
          leases: leases.length,
          services: view.services?.size ?? 0,
        },
      },
      lists: {
        nodes: nodes.buildRows(
          view.nodes,
          {},
          { key: ({ record }) => record.origin, row: toPeerInfo },
        ),
        claims: claims.buildRows(
          view.claims,
          {
            cells: pools.map(
              ({ first, cellBits, cellLength }) => `${first} ${cellBits} ${cellLength}`,
            ),
          },
          {
            key: ({ claim, origin }) => `${claim.prefix.text} ${origin}`,
            row: (claim) => ({
              ...toClaimInfo(claim),
              ...poolMapCellsForPrefix(pools, claim.claim.prefix),
            }),
          },
        ),
        excluded: new Map(excluded.entries().take(tableRowsMax)),
        routes: routes.buildRows(
          problemRoutesFirst(view.routes),
          { phase, links: [...links] },
          {
            key: ({ prefix, origin = '', kind, wanted, kernel }) =>
              // The kernel may hold several unwanted routes to one prefix. Add the metric to keep their row keys
              // unique.
              `${prefix.text} ${origin} ${wanted ? kind : kernel?.metric}`,
            row: (route) => toRouteInfo(route, phase, links),
          },
        ),
        leases: new Map(
          toLeaseInfoList(leases.slice(0, tableRowsMax), view).map((lease) => [
            lease.address,
            lease,
          ]),
        ),
        names: nameTable.rows,
        services: serviceTable.rows,
      },
    }
  }
}

/**
 * Returns the first `containersMax` named containers. It stops reading there, so the cost does not grow with the
 * cluster.
 */
function buildNameTable(view: ContainerNamesView | undefined) {
  const first = Iterator.from(view?.all() ?? [])
    .take(containersMax + 1)
    .toArray()
  const rows = first
    .slice(0, containersMax)
    .map(({ names, addresses, node }): [string, NamedContainerRow] => {
      const texts = addresses.map(({ text }) => text)
      return [texts.join(), { names, addresses: texts, node }]
    })
  return { revision: view?.revision, rows: new Map(rows), hasMore: first.length > containersMax }
}

function buildServiceTable(view: ServicesView | undefined) {
  const first = Iterator.from(view?.all() ?? []).take(servicesMax)
  const rows = new Map(first.map((each) => [`${each.name} ${each.addresses}`, each]))
  return { revision: view?.revision, rows }
}

/** If the list will be truncated, sorts the routes with problems first so that they are kept. */
const problemRoutesFirst = (routes: readonly RouteView[]): readonly RouteView[] =>
  routes.length <= tableRowsMax
    ? routes
    : routes.toSorted((a, b) => Number(a.state === 'installed') - Number(b.state === 'installed'))

/**
 * Collects the prefixes that nodes have excluded from the address pools. Other nodes avoid claiming subnets in these
 * prefixes. An exclusion of a whole pool is omitted, because it affects only the host that declares it.
 */
function exclusionsOf(
  { nodes, own }: AgentView,
  pools: readonly PoolMapLayout[],
): Map<string, ExcludedPrefixInfo> {
  const found = new Map<string, ExcludedPrefixInfo>()
  for (const { record } of nodes) {
    for (const prefix of exclusionsThatApplyToAnyPool(own.pools, record.exclusions)) {
      const { by = [], nodes: count = 0 } = found.get(prefix.text) ?? {}
      const names = [...by, record.name].slice(0, maxNamesPerExclusion)
      found.set(prefix.text, {
        prefix: prefix.text,
        by: names,
        nodes: count + 1,
        ...poolMapCellsForPrefix(pools, prefix),
      })
    }
  }
  return found
}

/** How long to cache the host's interface names and the list of privileges that the agent lacks. */
const hostInfoCacheMs = 15_000
const problemsMax = 100
const maxNamesPerExclusion = 3
const containersMax = 1_000
const servicesMax = 500
