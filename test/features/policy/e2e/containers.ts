/** Starts containers through CNI on lab hosts, and tests connections between them. */

import assert from 'node:assert/strict'
import { type CniAttachment, CniRuntime } from '../../../../simulations/lab/cni-runtime.ts'
import {
  ConnectivityTester,
  type TestConnection,
} from '../../../../simulations/lab/connectivity-tester.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { addNamespace, runInNamespace } from '../../../../simulations/lab/iproute.ts'
import { until } from '../../../e2e/lab.ts'

export interface ContainerForPolicyTests {
  readonly tester: ConnectivityTester
  readonly namespace: string
  /** The container's addresses, IPv4 first. */
  readonly addresses: readonly string[]
  stop(): Promise<unknown>
}

export const testedPorts = [80, 5432]

let containerCount = 0

export class CniRuntimeForPolicyTests {
  readonly #cni: CniRuntime

  private constructor(host: LabHost) {
    this.#cni = new CniRuntime(host)
  }

  /**
   * Installs CNI on the host. Turns the global bridge-netfilter sysctls off, so that bridged packets are filtered only
   * if the agent enables filtering on the bridge itself.
   */
  static async installOn(host: LabHost): Promise<CniRuntimeForPolicyTests> {
    await runInNamespace(
      host.namespace,
      'sysctl',
      '-w',
      ...['ip', 'ip6'].map((each) => `net.bridge.bridge-nf-call-${each}tables=0`),
    )
    const runtime = new CniRuntimeForPolicyTests(host)
    await runtime.#cni.install()
    return runtime
  }

  /**
   * Starts a container. A `name` of the form GROUP.JOB makes it part of a Nomad job. A name without a dot gives a
   * standalone container.
   */
  run(
    name: string,
    args = '',
    overrides: Partial<CniAttachment> = {},
  ): Promise<ContainerForPolicyTests> {
    const [group, job] = name.split('.')
    const naming = job
      ? `NOMAD_JOB_ID=${job};NOMAD_GROUP_NAME=${group}`
      : `NERDCTL_CNI_DHCP_HOSTNAME=${name}`
    return this.attach([naming, args].filter(Boolean).join(';'), overrides)
  }

  /** Starts a container with these CNI arguments. Rejects if the ADD fails, without retrying. */
  async attach(
    args: string,
    overrides: Partial<CniAttachment> = {},
  ): Promise<ContainerForPolicyTests> {
    containerCount += 1
    const id = `c${containerCount}`
    const namespace = `${this.#cni.host.namespace}-cni${containerCount}`
    await addNamespace(namespace)
    await runInNamespace(namespace, 'sysctl', '-w', 'net.ipv6.conf.default.accept_dad=0')
    const attachment = {
      id,
      ifname: 'eth0',
      netns: `/run/netns/${namespace}`,
      args: `IgnoreUnknown=1;${args}`,
      ...overrides,
    }
    const tester = await ConnectivityTester.start(namespace, testedPorts)
    const result = await this.#cni.add(attachment, 0)
    const addresses = result.ips.map(({ address }) => address.replace(/\/.*/, ''))
    return {
      tester,
      namespace,
      addresses,
      stop: () => Promise.all([tester.stop(), this.#cni.del(attachment, result)]),
    }
  }
}

/**
 * Tries each of `testedPorts` over TCP and UDP in each address family, and asserts that exactly those in `openPorts`
 * get through. `openPorts` is `all`, `none`, or a list such as `80/tcp 5432/udp`.
 */
export async function assertOpenPorts(
  from: Pick<ContainerForPolicyTests, 'tester'>,
  to: Pick<ContainerForPolicyTests, 'addresses'>,
  openPorts: string,
): Promise<void> {
  const calls = to.addresses.flatMap((address) =>
    testedPorts.flatMap((port) =>
      (['tcp', 'udp'] as const).map((protocol) => ({
        to: address,
        port,
        protocol,
        bytes: 3_000,
        isExpected: openPorts === 'all' || openPorts.split(' ').includes(`${port}/${protocol}`),
      })),
    ),
  )
  const answers = await from.tester.testConnections(calls)
  assert.deepEqual(
    calls.filter(({ isExpected }, at) => answers[at] !== isExpected),
    [],
  )
}

export async function canConnect(
  { tester }: Pick<ContainerForPolicyTests, 'tester'>,
  call: TestConnection,
  isExpected: boolean,
): Promise<boolean> {
  const [answer] = await tester.testConnections([{ ...call, isExpected }])
  return answer === true
}

/** Retries `check` until it stops throwing. Use it when there is no event to wait for. */
export const eventually = (check: () => Promise<unknown>): Promise<unknown> => {
  let last: unknown
  const holds = () =>
    check().then(
      () => true,
      (thrown) => {
        last = thrown
      },
    )
  return until(() => String(last), holds)
}

export const fetchContainerPolicy = async (host: LabHost, name: string) =>
  (await host.callApi('Policy')).containers.find((each) => each.name === name)
