/** A test container on a host: a network namespace that gets its address through CNI. */

import type { AgentHost } from '../lab/agent-host.ts'
import type { CniResult, CniRuntime } from '../lab/cni-runtime.ts'
import { addNamespace } from '../lab/iproute.ts'

const ifname = 'eth0'

export class ChaosContainer {
  readonly namespace: string
  /** The container's address, or undefined while it is detached. */
  address: string | undefined
  readonly #runtime: CniRuntime<AgentHost>
  #attachment: { readonly id: string; readonly result: CniResult } | undefined
  #attachCount = 0

  constructor(namespace: string, runtime: CniRuntime<AgentHost>) {
    this.namespace = namespace
    this.#runtime = runtime
  }

  async create(): Promise<void> {
    await addNamespace(this.namespace)
  }

  /** Attaches the container through CNI, after releasing any previous address. */
  async attach(): Promise<void> {
    await this.detach()
    this.#attachCount += 1
    const id = `${this.namespace}-${this.#attachCount}`
    const result = await this.#runtime.add({ id, ifname, netns: this.#namespacePath })
    this.#attachment = { id, result }
    this.address = result.ips[0]?.address.split('/')[0]
  }

  async detach(): Promise<void> {
    if (!this.#attachment) return
    const { id, result } = this.#attachment
    this.#attachment = undefined
    this.address = undefined
    await this.#runtime.del({ id, ifname, netns: this.#namespacePath }, result)
  }

  get #namespacePath(): string {
    return `/run/netns/${this.namespace}`
  }
}
