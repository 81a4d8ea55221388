/** Starts containers by CNI on hosts of a lab, and calls from one to another. */

import assert from 'node:assert/strict'
import { type Call, Caller } from '../../../../simulations/lab/caller.ts'
import { type CniAttachment, CniRuntime } from '../../../../simulations/lab/cni-runtime.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { addNamespace, runIn } from '../../../../simulations/lab/iproute.ts'
import { until } from '../../../e2e/lab.ts'

export interface Started {
  readonly caller: Caller
  readonly namespace: string
  /** IPv4 comes first. */
  readonly addresses: readonly string[]
  stop(): Promise<unknown>
}

export const ports = [80, 5432]

let count = 0

export class Runtime {
  readonly #cni: CniRuntime

  private constructor(host: LabHost) {
    this.#cni = new CniRuntime(host)
  }

  /** Without the global sysctls, only the bridge's own flags can make it filter. */
  static async on(host: LabHost): Promise<Runtime> {
    await runIn(
      host.namespace,
      'sysctl',
      '-w',
      ...['ip', 'ip6'].map((each) => `net.bridge.bridge-nf-call-${each}tables=0`),
    )
    const runtime = new Runtime(host)
    await runtime.#cni.install()
    return runtime
  }

  /** `name`: GROUP.JOB for a container of Nomad, or a plain name for one without a project. */
  run(name: string, args = '', more: Partial<CniAttachment> = {}): Promise<Started> {
    const [group, job] = name.split('.')
    const naming = job
      ? `NOMAD_JOB_ID=${job};NOMAD_GROUP_NAME=${group}`
      : `NERDCTL_CNI_DHCP_HOSTNAME=${name}`
    return this.attach([naming, args].filter(Boolean).join(';'), more)
  }

  /** Rejects if the first ADD fails. */
  async attach(args: string, more: Partial<CniAttachment> = {}): Promise<Started> {
    count += 1
    const id = `c${count}`
    const namespace = `${this.#cni.host.namespace}-cni${count}`
    await addNamespace(namespace)
    await runIn(namespace, 'sysctl', '-w', 'net.ipv6.conf.default.accept_dad=0')
    const attachment = {
      id,
      ifname: 'eth0',
      netns: `/run/netns/${namespace}`,
      args: `IgnoreUnknown=1;${args}`,
      ...more,
    }
    const caller = await Caller.start(namespace, ports)
    const result = await this.#cni.add(attachment, 0)
    const addresses = result.ips.map(({ address }) => address.replace(/\/.*/, ''))
    return {
      caller,
      namespace,
      addresses,
      stop: () => Promise.all([caller.stop(), this.#cni.del(attachment, result)]),
    }
  }
}

/** `passing`: such as `80/tcp 5432/udp`, `all` or `none`. Tries both ports and protocols in each family. */
export async function assertPasses(
  from: Pick<Started, 'caller'>,
  to: Pick<Started, 'addresses'>,
  passing: string,
): Promise<void> {
  const calls = to.addresses.flatMap((address) =>
    ports.flatMap((port) =>
      (['tcp', 'udp'] as const).map((protocol) => ({
        to: address,
        port,
        protocol,
        bytes: 3_000,
        isExpected: passing === 'all' || passing.split(' ').includes(`${port}/${protocol}`),
      })),
    ),
  )
  const answers = await from.caller.call(calls)
  assert.deepEqual(
    calls.filter(({ isExpected }, at) => answers[at] !== isExpected),
    [],
  )
}

export async function isAnswered(
  { caller }: Pick<Started, 'caller'>,
  call: Call,
  isExpected: boolean,
): Promise<boolean> {
  const [answer] = await caller.call([{ ...call, isExpected }])
  return answer === true
}

/** For a change that the test has no other sign of. */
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

export const policyOf = async (host: LabHost, name: string) =>
  (await host.ask('Policy')).containers.find((each) => each.name === name)
