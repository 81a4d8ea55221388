/** Feeds the resolver, watches it, and tells runtimes where it is. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import * as runFiles from '../../adapters/host/run-files.ts'
import { declarationOf } from '../../core/addresses/declared-networks.ts'
import {
  clusterDomain,
  clusterNameserverByFamily,
  markSearchDomain,
} from '../../core/addresses/dns-names.ts'
import { parseAddress } from '../../core/ip/address.ts'
import { gatewayOf } from '../../core/ip/pool.ts'
import { families } from '../../core/kernel/tables/table.ts'
import { makeTraceStep } from '../../core/paths/explain/trace-step.ts'
import type { DaemonContext, RunningFeature } from '../../daemon/hooks.ts'
import { runRepeatedly } from '../../ports/clock.ts'
import { coalesceRuns } from '../../ports/coalesce-runs.ts'
import type { FlowTraceHook } from '../../ports/host-inspector.ts'
import { createProblemReporter } from '../../ports/problem-reporter.ts'
import { resolvConfPath } from '../../wire/files/resolv-conf.ts'
import type { DockerContainer } from '../offers.ts'
import { type DnsSettings, resolverFilesOf } from './feature.ts'
import { FileWriter } from './file-writer.ts'
import { HostResolvers } from './host-resolvers.ts'
import { ResolverWatch } from './resolver-watch.ts'

const refreshIntervalMs = 1_000
const clusterNameservers = Object.values(clusterNameserverByFamily).map(({ text }) => text)

export async function start(
  context: DaemonContext<DnsSettings>,
): Promise<RunningFeature | undefined> {
  const { config, agentControl, clock, offers, deliver, reportProblem } = context
  const { docker } = offers
  const view = agentControl.view()
  const { nameSources: names } = view
  if (!names) return undefined
  const files = resolverFilesOf(config)
  const report = createProblemReporter(reportProblem, {
    code: 'dns-failed',
    subject: files.directory,
  })
  const isConfigured = config.dnsResolver.length > 0
  const resolvers = new HostResolvers(
    isConfigured ? config.dnsResolver.filter((each) => each !== 'none') : undefined,
  )
  const watch = new ResolverWatch(context, files.directory)
  const reportUpstream = createProblemReporter(reportProblem, {
    code: 'dns-no-resolver',
    subject: isConfigured ? 'dnsResolver' : resolvConfPath,
  })
  const createWriter = () =>
    new FileWriter({
      clock,
      view,
      names,
      docker,
      report,
      present: runFiles.listRunFiles(files),
      write: (name, text) => runFiles.writeRunFile(files, name, text),
      settings: () =>
        watch.id === undefined
          ? undefined
          : {
              resolver: watch.id,
              upstream: resolvers.upstream,
              searchDomains: resolvers.searchDomains,
            },
    })
  let writer = createWriter()
  let described: readonly DockerContainer[] | undefined
  const refresh = coalesceRuns(async () => {
    const gateways = names.subnets.map(gatewayOf)
    await resolvers.refresh([...clusterNameservers, ...gateways.map(({ text }) => text)])
    if (gateways.length === 0) return
    // Somebody has removed the files.
    if (watch.id !== undefined && !existsSync(join(files.directory, 'self.json')))
      writer = createWriter()
    watch.setGateways(families.flatMap((v) => gateways.find(({ family }) => family === v) ?? []))
    writer.update()
    await watch.check()
    reportUpstream(watch.status && resolvers.explainFailure(watch.status.down))
    if (docker?.containers === described) return
    described = docker?.containers
    deliver({ type: 'dns-clients-changed', addresses: (described ?? []).flatMap(sideAddressesOf) })
  })
  const unsubscribe = context.effects.subscribe({
    'bridge-configured': () => void refresh(),
    'names-changed': ({ node }) => writer.update(node),
  })
  docker?.subscribe(() => writer.update())
  const refreshLoop = runRepeatedly(clock, () => refresh().then(() => refreshIntervalMs))
  offers.dns = {
    settingsFor(leases) {
      if (watch.isBlocked || names.redirect.isMissing) return undefined
      // A container reaches its gateways directly, but would need a default route for the cluster's address.
      const nameservers = [...new Set(leases.map(({ subnet }) => gatewayOf(subnet).text))]
      const others = resolvers.searchDomains.filter((each) => each !== clusterDomain)
      return { nameservers, search: [clusterDomain, ...new Set(others.map(markSearchDomain))] }
    },
  }
  return {
    async close() {
      unsubscribe()
      writer.close()
      await refreshLoop.stop()
      // The resolver ends with its files.
      if (view.phase === 'left') runFiles.removeRunFiles(files)
    },
  }
}

/** The queries of a container that asks the cluster's address follow its default route. */
const sideAddressesOf = ({ resolvers, endpoints, leased = '' }: DockerContainer) =>
  (resolvers.some((each) => clusterNameservers.includes(each)) ? endpoints : [])
    .filter(({ addresses }) => !addresses.includes(leased))
    .flatMap(({ addresses }) => addresses.flatMap((text) => parseAddress(text) ?? []))

/** Points out a Docker container that resolves no remote names. The step is `ok`, because its packets pass. */
export const traceFlow: FlowTraceHook = ({ from }, { ipam }, { docker }) => {
  const lease = ipam.at(from)
  const container = docker?.containers?.find(({ endpoints }) =>
    endpoints.some(({ addresses }) => addresses.includes(from.text)),
  )
  if (!lease?.workload || !container || declarationOf(lease.workload)) return {}
  const ours = [...clusterNameservers, ...ipam.subnets.map(({ gateway }) => gateway.text)]
  if (ours.some((text) => container.resolvers.includes(text))) return {}
  const nameserver = clusterNameserverByFamily[from.family]
  const fix = `start it with ${lease.workload.project ? 'starling compose' : `--dns ${nameserver.text}`}`
  const message = `${lease.workload.name} was not given starling's resolver, and finds no names of other hosts: ${fix}`
  return { leaving: makeTraceStep('resolver', 'ok', message) }
}
