/**
 * Applies Kubernetes cluster states to two lab hosts, with the agent's real policy compiler and nftables writer. Pods
 * may have arbitrary addresses, so each gets a host route. Pods on the same host communicate over its bridge.
 */

import { ConnectivityTester } from '../../../simulations/lab/connectivity-tester.ts'
import type { LabHost } from '../../../simulations/lab/host.ts'
import { addNamespace } from '../../../simulations/lab/iproute.ts'
import type { Lab } from '../../../simulations/lab/lab.ts'
import { ManagedNftTable } from '../../../src/adapters/firewall/managed-nft-table.ts'
import { runProgram } from '../../../src/adapters/firewall/program.ts'
import { buildPolicyTable } from '../../../src/features/policy/core/rules/connection-rules.ts'
import type { PolicyRuleInputs } from '../../../src/features/policy/core/rules/rule-inputs.ts'
import { runShellCommand } from '../../e2e/lab.ts'
import {
  type ConnectionAttempt,
  type KubernetesClusterState,
  PolicyCompilerFixture,
  type TestPod,
} from './compiler-fixture.ts'

export type PodPlacement = Pick<TestPod, 'addresses' | 'node'>

interface TestbedHost {
  readonly host: LabHost
  readonly compiler: PolicyCompilerFixture
  readonly table: ManagedNftTable
}

const gateways = ['169.254.1.1', 'fd00:2::1']

export class PolicyTestbed {
  /** The number of nft scripts that flushed or replaced a whole table. */
  fullRewriteCount = 0
  readonly #hosts: TestbedHost[] = []
  /** The Pods, by IP address. */
  readonly #pods = new Map<
    string,
    { tester: ConnectivityTester; port: { name: string; mac: string } }
  >()

  static async build(lab: Lab, placements: readonly PodPlacement[]): Promise<PolicyTestbed> {
    const testbed = new PolicyTestbed()
    for (const index of [0, 1] as const) await testbed.#addHost(lab, index)
    for (const [slot, place] of placements.entries()) await testbed.#addPod(slot, place, placements)
    return testbed
  }

  async applyState(
    state: KubernetesClusterState,
    adjustInputs = (layout: PolicyRuleInputs): PolicyRuleInputs => layout,
  ): Promise<void> {
    const writes = this.#hosts.map(({ compiler, table }) => {
      compiler.applyState(state)
      const layout = compiler.ruleInputs(
        ({ addresses }) => this.#pods.get(addresses[0] ?? '')?.port,
      )
      return table.reconcile(buildPolicyTable(adjustInputs(layout)))
    })
    await Promise.all(writes)
  }

  /**
   * Sends the probes and returns those with an unexpected result. SCTP is skipped, because the test kernels have no
   * SCTP sockets.
   */
  async findMismatches(
    probes: readonly (ConnectionAttempt & { readonly isExpected: boolean })[],
  ): Promise<ConnectionAttempt[]> {
    const sendable = probes.flatMap(({ protocol, ...rest }) =>
      protocol === 'sctp' ? [] : { protocol, ...rest },
    )
    const bySource = Map.groupBy(sendable, ({ from }) => this.#pods.get(from)?.tester)
    const results = [...bySource].map(async ([tester, calls]) => {
      const answers = await tester?.testConnections(calls)
      return calls.filter(({ isExpected }, at) => answers?.[at] !== isExpected)
    })
    return (await Promise.all(results)).flat()
  }

  async #addHost(lab: Lab, index: 0 | 1): Promise<void> {
    const host = await lab.addHost()
    await runShellCommand(
      host,
      `set -e; sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0
      sysctl -qw net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0
      ip link add pods address 02:00:00:00:01:01 up type bridge nf_call_iptables 1 nf_call_ip6tables 1
      for each in ${gateways.join(' ')}; do ip addr add $each dev pods; done
      ip addr add fd00:3::${index + 1}/64 dev eth0 nodad`,
    )
    const table = new ManagedNftTable(
      ['inet stage', 'bridge stage'],
      (commandLine, script = '') => {
        if (/^(flush|delete) table/m.test(script)) this.fullRewriteCount += 1
        return runProgram(['ip', 'netns', 'exec', host.namespace, ...commandLine], script)
      },
    )
    this.#hosts.push({ host, table, compiler: new PolicyCompilerFixture(index) })
  }

  async #addPod(
    slot: number,
    { addresses, node }: PodPlacement,
    all: readonly PodPlacement[],
  ): Promise<void> {
    const [own, other] = [node, 1 - node].map((index) => this.#hosts[index]?.host) as [
      LabHost,
      LabHost,
    ]
    const namespace = `${own.namespace}-p${slot}`
    const port = { name: `port${slot}`, mac: `02:00:00:00:00:${(slot + 16).toString(16)}` }
    await addNamespace(namespace)
    await own.ip(
      `link add ${port.name} up master pods type veth peer eth0 address ${port.mac} netns ${namespace}`,
    )
    const neighbours = all.filter((each) => each.node === node).flatMap((each) => each.addresses)
    const lines = [
      'set -e; sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up',
      ...addresses.map((address) => `ip addr add ${address} dev eth0`),
      ...neighbours.map((address) => `ip route replace ${address} dev eth0`),
      ...gateways.map((gateway) => `ip route add default via ${gateway} dev eth0 onlink`),
    ]
    await runShellCommand({ namespace }, lines.join('\n'))
    const tester = await ConnectivityTester.start(namespace, [80, 81])
    for (const address of addresses) {
      await own.ip(`route add ${address} dev pods`)
      await other.ip(
        `route add ${address} via ${address.includes(':') ? `fd00:3::${node + 1}` : own.address}`,
      )
      this.#pods.set(address, { tester, port })
    }
  }
}
