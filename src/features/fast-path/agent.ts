/** The I/O side of the fast path. It also shows the offloaded connections to the API, `explain` and metrics. */

import { explainMissingModules } from '../../adapters/firewall/missing-modules.ts'
import { readAddressValue } from '../../adapters/netlink/address-interner.ts'
import { NetlinkRequestSocket } from '../../adapters/netlink/netlink-request-socket.ts'
import { netfilterSocketProtocol } from '../../adapters/netlink/rtnetlink.ts'
import { dumpSetElements } from '../../adapters/netlink/set-elements.ts'
import { address } from '../../core/ip/address.ts'
import { makeTraceStep } from '../../core/paths/explain/trace-step.ts'
import { firewallTableName } from '../../core/text/device-names.ts'
import { formatCountedNoun } from '../../core/text/format-list.ts'
import type { DaemonContext, FeatureMetric, RunningFeature } from '../../daemon/hooks.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import type { FlowTraceHook } from '../../ports/host-inspector.ts'
import type { DesiredFlowtable } from './core/flowtable.ts'
import { busySubnetsSetName } from './core/rules.ts'
import { fastPathTable } from './core/table.ts'
import { countOffloadedBetween, countOffloadedIn } from './count-offloaded.ts'
import { flowtableCommands } from './flowtable-commands.ts'
import { OwnedTable } from './owned-table.ts'
import { watchSavedRules } from './saved-rules.ts'
import { watchFirewall } from './watch-firewall.ts'

/** Runs before the core starts, so that none of its effects is missed. */
export async function listen(context: DaemonContext): Promise<RunningFeature> {
  const { config, kernel, offers, deliver } = context
  const name = firewallTableName(config.protocol) + fastPathTable.suffix
  const pools = config.pools.map(({ prefix }) => prefix)
  const table = new OwnedTable(`inet ${name}`, () =>
    deliver({ type: 'flowtable-lost', error: undefined }),
  )
  let socket: NetlinkRequestSocket | undefined
  /** Opens the socket on first use, because that throws if the kernel lacks the module nfnetlink. */
  const withSocket = async <T>(read: (opened: NetlinkRequestSocket) => Promise<T>) => {
    socket ??= new NetlinkRequestSocket(65_536, { protocol: netfilterSocketProtocol })
    return read(socket)
  }

  const readPorts = (): void => {
    const links = kernel.knownLinks() ?? []
    const bridge = links.find((link) => link.name === config.bridge)
    const ports = links.filter(({ master, kind }) => master === bridge?.ifindex && kind === 'veth')
    deliver({ type: 'flowtable-ports-read', ports })
  }
  const write = async (flowtable: DesiredFlowtable | undefined): Promise<void> => {
    try {
      await (flowtable
        ? table.replace(flowtableCommands(`inet ${name}`, flowtable))
        : table.remove())
      deliver({ type: 'flowtable-written' })
    } catch (thrown) {
      const error = await explainMissingModules(errorMessageOf(thrown), () => flowtable?.rules)
      const present = new Set(kernel.knownLinks()?.map((link) => link.name))
      const hasLostDevice =
        error.includes('No such file') && flowtable?.devices.some((each) => !present.has(each.name))
      deliver({ type: 'flowtable-lost', error: hasLostDevice ? undefined : error })
    }
  }
  const readBusySubnets = async (): Promise<void> => {
    for (const { family } of pools) {
      const set = { family: 'inet', table: name, set: busySubnetsSetName(family) } as const
      // The set is missing while the table is replaced. All packets then take the ordinary path, where they are seen.
      const elements = await withSocket((opened) => dumpSetElements(opened, set)).catch(() => [])
      const addresses = elements.map(({ key }) => address(family, readAddressValue(key, family, 0)))
      if (addresses.length > 0) deliver({ type: 'busy-subnets-read', addresses })
    }
  }

  let writing = Promise.resolve()
  const unsubscribe = context.effects.subscribe({
    'read-flowtable-ports': readPorts,
    'write-flowtable': ({ flowtable }) => {
      writing = write(flowtable)
    },
    'read-busy-subnets': () => void readBusySubnets(),
  })
  offers.fastPath = {
    countAll: coalesceRuns(() =>
      withSocket((opened) => countOffloadedIn(opened, pools)).catch(() => undefined),
    ),
    countBetween: (ends) =>
      withSocket((opened) => countOffloadedBetween(opened, ends)).catch(() => undefined),
  }
  const savedRules = watchSavedRules(context, `inet ${name}`)
  const firewall = watchFirewall(context.clock, context.ownTables, () =>
    deliver({ type: 'host-rules-changed' }),
  )
  return {
    async close() {
      unsubscribe()
      await writing
      await Promise.all([table.remove(), savedRules.stop(), firewall.stop(), socket?.close()])
    },
  }
}

export const traceFlow: FlowTraceHook = async (flow, { fastPath }, offers) => {
  const count = await offers.fastPath?.countBetween(flow)
  const message = fastPath?.obstacle
    ? `the fast path is not in use: ${fastPath.obstacle}`
    : describeOffloaded(count)
  return { arriving: makeTraceStep('fast-path', 'ok', message) }
}

function describeOffloaded(count: number | undefined): string {
  if (count === undefined)
    return 'the fast path may carry connections between them, but the kernel does not list them'
  if (count === 0) return 'the fast path carries no connection between them'
  const connections = formatCountedNoun(count, 'connection')
  return `the fast path carries ${connections} between them, past the firewall's rules`
}

export const metrics: readonly FeatureMetric[] = [
  {
    name: 'starling_fast_path_connections',
    type: 'gauge',
    help: 'Connections that the fast path carries on this host.',
    labels: {},
    async read({ fastPath }) {
      const value = await fastPath?.countAll()
      return value === undefined ? [] : [{ labels: {}, value }]
    },
  },
]
