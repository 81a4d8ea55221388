/** Starts containers on test hosts through CNI, for tests of the services feature. */

import assert from 'node:assert/strict'
import { CniRuntime } from '../../../simulations/lab/cni-runtime.ts'
import type { LabHost } from '../../../simulations/lab/host.ts'
import { addNamespace, runInNamespace } from '../../../simulations/lab/iproute.ts'
import { fetchProblems, until } from '../../e2e/lab.ts'
import { PeerForServiceTests } from './peer.ts'

export interface ServiceTestContainer {
  readonly peer: PeerForServiceTests
  readonly namespace: string
  /** The container's addresses, IPv4 first. */
  readonly addresses: readonly string[]
  stop(): Promise<unknown>
}

export const labelForAutomaticServiceAddress = 'starling.address=auto'

const runtimes = new WeakMap<LabHost, Promise<CniRuntime>>()
let containerCount = 0

/**
 * Starts a container that answers requests with `name`. `service` is a Nomad GROUP.JOB, or just a container name if
 * `isStandalone` is set. `labels` are separated by semicolons.
 */
export async function startServiceContainer(
  host: LabHost,
  {
    name,
    service,
    labels = '',
    healthCheckAddress,
    isStandalone,
  }: {
    name: string
    service: string
    labels?: string
    healthCheckAddress?: string
    isStandalone?: true
  },
): Promise<ServiceTestContainer> {
  const cni = await installCniRuntime(host)
  containerCount += 1
  const id = `c${containerCount}`
  const namespace = `${host.namespace}-cni${containerCount}`
  const [group, job] = service.split('.')
  await addNamespace(namespace)
  await runInNamespace(namespace, 'sysctl', '-w', 'net.ipv6.conf.default.accept_dad=0')
  const naming = isStandalone
    ? `K8S_POD_NAME=${service}`
    : `NOMAD_JOB_ID=${job};NOMAD_GROUP_NAME=${group}`
  const args = ['IgnoreUnknown=1', naming, labels].filter(Boolean).join(';')
  const attachment = { id, ifname: 'eth0', netns: `/run/netns/${namespace}`, args }
  const peer = await PeerForServiceTests.start(namespace, name, healthCheckAddress)
  const result = await cni.add(attachment)
  const addresses = result.ips.map(({ address }) => address.replace(/\/.*/, ''))
  // `stop` removes the interface first, so that the container cannot close its connections cleanly.
  return {
    peer,
    namespace,
    addresses,
    stop: () => cni.del(attachment, result).then(() => peer.stop()),
  }
}

export function installCniRuntime(host: LabHost): Promise<CniRuntime> {
  const cni = new CniRuntime(host)
  const runtime = runtimes.get(host) ?? cni.install().then(() => cni)
  runtimes.set(host, runtime)
  return runtime
}

/** Prepares a host with `--bridge none`, on which the plugin `ptp` gives each container its own link and route. */
export async function installCniRuntimeWithoutBridge(host: LabHost): Promise<void> {
  const cni = new CniRuntime(host)
  await host.cli('cni', 'install', '--plugin-only', '--bin-dir', cni.binDir)
  const plugins = [{ type: 'ptp', ipam: { type: 'starling-ipam' } }]
  cni.conflist = { cniVersion: '1.0.0', name: 'starling', plugins }
  runtimes.set(host, Promise.resolve(cni))
}

/**
 * Waits until every host's nftables rules balance the service over `backendCount` backends. Resolves with the service's
 * addresses.
 */
export async function waitForBackends(
  hosts: readonly LabHost[],
  service: string,
  backendCount: number,
): Promise<readonly string[]> {
  let addresses: readonly string[] = []
  const hasExpectedRules = async (host: LabHost): Promise<boolean> => {
    addresses =
      (await host.callApi('Services')).services.find(({ name }) => name === service)?.addresses ??
      []
    const rules = await runInNamespace(
      host.namespace,
      'nft',
      'list',
      'table',
      'inet',
      'starling-services',
    ).catch(() => '')
    const chain = backendCount > 0 ? `pick[46]_${backendCount}\\b` : 'refuse'
    return (
      addresses.length > 0 &&
      addresses.every((address) =>
        new RegExp(` ${address} : goto ${chain}`).test(rules.replaceAll('\t', ' ')),
      )
    )
  }
  for (const host of hosts)
    await until(`${service} has ${backendCount} on ${host.name}`, () => hasExpectedRules(host))
  return addresses
}

/** Polls `query` until it returns `expected`. Use it when there is no event to wait for. */
export async function pollUntilResultIs(
  query: () => Promise<string>,
  expected: string,
): Promise<void> {
  let last = ''
  await until(
    () => `${expected}, not ${last}`,
    async () => {
      last = await query()
      return last === expected
    },
  )
}

export async function assertProblemGetsReported(
  host: LabHost,
  code: string,
  text: RegExp,
): Promise<void> {
  assert.match(
    await until(`${host.name} reports ${code}`, async () => (await fetchProblems(host)).get(code)),
    text,
  )
}

/** Waits for further readiness checks of the container, and asserts that none of them became a connection. */
export async function assertChecksAreHidden({ namespace }: ServiceTestContainer): Promise<void> {
  const counter = async (name: string) =>
    Number(/\s(\d+)/.exec(await runInNamespace(namespace, 'nstat', '-asz', name))?.[1])
  const opened = await counter('TcpPassiveOpens')
  const resets = await counter('TcpExtEmbryonicRsts')
  await until('it has been checked', async () => {
    assert.equal(await counter('TcpPassiveOpens'), opened)
    return (await counter('TcpExtEmbryonicRsts')) > resets + 4
  })
}

export const setBridgeNetfilter = (
  host: Pick<LabHost, 'namespace'>,
  value: 0 | 1,
): Promise<unknown> =>
  runInNamespace(
    host.namespace,
    'sysctl',
    '-w',
    ...['ip', 'ip6'].map((each) => `net.bridge.bridge-nf-call-${each}tables=${value}`),
  )
