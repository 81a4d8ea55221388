/** Runs agent cores with service addresses enabled, and starts containers on them. */

import { containerDnsNames } from '../../../../src/core/addresses/dns-names.ts'
import type { Workload } from '../../../../src/core/addresses/workload.ts'
import { flattenTableParts } from '../../../../src/core/kernel/tables/parts.ts'
import { fnv1aWithFinalizer } from '../../../../src/core/text/fnv1a.ts'
import type { Problem } from '../../../../src/core/vocabulary/note.ts'
import { servicesFeatureFactory } from '../../../../src/features/services/core/services.ts'
import { lanAddressTable, servicesTable } from '../../../../src/features/services/core/table.ts'
import {
  formatAllocationResult,
  makeAttachment,
  makeLeaseRequest,
} from '../../../core/addresses/allocator-fixture.ts'
import { TestCluster, type TestHost, type TestHostOptions } from '../../../core/agent/harness.ts'
import { nodesInIdOrder, parseAddressOrThrow } from '../../../core/fixtures.ts'

export const createStateMachine = servicesFeatureFactory({
  mac: '02:00:00:00:00:01',
  absent: [],
})
export const hostOptionsWithServicesFeature = {
  stateMachines: [createStateMachine],
  featureTables: [servicesTable, lanAddressTable],
}

export function startCluster(
  count: number,
  options: TestHostOptions = {},
): [TestCluster, TestHost, TestHost, TestHost] {
  const cluster = new TestCluster()
  const hosts = nodesInIdOrder(count).map((node, at) => {
    const host = cluster.startHost(node, {
      ...hostOptionsWithServicesFeature,
      ...options,
      hasSeeds: at > 0,
    })
    cluster.connectAll()
    cluster.advance(3_000)
    return host
  })
  return [cluster, ...hosts] as [TestCluster, TestHost, TestHost, TestHost]
}

/**
 * Returns the metadata of a container whose labels request an address for its service. `name` has the form
 * SERVICE.PROJECT.
 */
export function makeServiceWorkload(name: string, labels: Record<string, string> = {}): Workload {
  const [service = '', project = ''] = name.split('.')
  const all = Object.entries({ address: 'auto', ...labels })
  return {
    name: `${project}-${service}-1`,
    aliases: [service],
    service,
    project,
    labels: all.map(([key, value]) => [`starling.${key}`, value]),
  }
}

export interface FakeServiceContainer {
  readonly address: string
  updateWorkload(more: Workload): void
  stop(advanceMs?: number): void
}

let containerCount = 0

export function runContainer(
  cluster: TestCluster,
  host: TestHost,
  name: string,
  labels: Record<string, string> = {},
): FakeServiceContainer {
  return runWorkload(cluster, host, makeServiceWorkload(name, labels))
}

export function runWorkload(
  cluster: TestCluster,
  host: TestHost,
  workload: Workload,
): FakeServiceContainer {
  containerCount += 1
  const attachment = makeAttachment(`c${containerCount}`)
  const request = {
    ...makeLeaseRequest(attachment.id, {}),
    workload,
    naming: containerDnsNames(workload),
  }
  const commandId = host.command({ type: 'allocate', request })
  cluster.advance(100)
  const address = formatAllocationResult(host.replies.get(commandId))
  return {
    address,
    updateWorkload(more) {
      host.command({
        type: 'describe',
        attachment,
        address: parseAddressOrThrow(address),
        details: { workload: { ...workload, ...more } },
      })
      cluster.advance(100)
    },
    stop(advanceMs = 100) {
      host.command({ type: 'release', attachment, address: undefined })
      cluster.advance(advanceMs)
    },
  }
}

export const serviceAddressSeenBy = (host: TestHost, name: string): string | undefined =>
  host.agent.view().services?.addressesOf(name)[0]?.text

/** Returns the DNAT targets for the address in the host's latest rules, or undefined if the rules do not contain it. */
export function dnatTargetsForAddress(
  host: TestHost,
  address: string | undefined,
): string[] | undefined {
  const { contents = { sets: [], chains: [] } } = host.desiredStates(servicesTable).at(-1) ?? {}
  const { sets, chains } = flattenTableParts(contents)
  const valueIn = (map: string) =>
    sets
      .find(({ name }) => name === map)
      ?.elements.find((each) => each.startsWith(`${address} `))
      ?.split(' : ')[1]
  return chains
    .find(({ name }) => `goto ${name}` === valueIn('services4'))
    ?.rules.flatMap((rule) => {
      const [, map, target] = /dnat ip to (?:ip daddr map @(\S+)|(\S+))$/.exec(rule) ?? []
      return (map ? valueIn(map) : target) ?? []
    })
    .sort()
}

export const serviceProblemsOf = (host: TestHost): Problem[] =>
  host.agent.view().problems.filter(({ code }) => /^(service|lan)/.test(code))

/**
 * Returns service names that compete for one service address. They all hash to the same preferred address, in any block
 * of up to 65,536 addresses.
 */
export function collidingServiceNames(count: number, project = 'shop'): string[] {
  const hashOf = (at: number) => fnv1aWithFinalizer(`0 s${at}/${project}`) % 65_536
  const found = [0]
  for (let at = 1; found.length < count; at += 1) if (hashOf(at) === hashOf(0)) found.push(at)
  return found.map((at) => `s${at}.${project}`)
}
