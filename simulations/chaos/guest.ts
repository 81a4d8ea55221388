/** A container behind a host: a network namespace with an address from a CNI runtime. */

import type { AgentHost } from '../lab/agent-host.ts'
import type { CniResult, CniRuntime } from '../lab/cni-runtime.ts'
import { addNamespace } from '../lab/iproute.ts'

const ifname = 'eth0'

export class Guest {
  readonly namespace: string
  /** The container's address, or undefined while it is detached. */
  address: string | undefined
  readonly #runtime: CniRuntime<AgentHost>
  #hung: { readonly id: string; readonly result: CniResult } | undefined
  #hangings = 0

  constructor(namespace: string, runtime: CniRuntime<AgentHost>) {
    this.namespace = namespace
    this.#runtime = runtime
  }

  async create(): Promise<void> {
    await addNamespace(this.namespace)
  }

  /** Attaches the container through CNI, after releasing any previous address. */
  async hang(): Promise<void> {
    await this.unhang()
    this.#hangings += 1
    const id = `${this.namespace}-${this.#hangings}`
    const result = await this.#runtime.add({ id, ifname, netns: this.#path })
    this.#hung = { id, result }
    this.address = result.ips[0]?.address.split('/')[0]
  }

  async unhang(): Promise<void> {
    if (!this.#hung) return
    const { id, result } = this.#hung
    this.#hung = undefined
    this.address = undefined
    await this.#runtime.del({ id, ifname, netns: this.#path }, result)
  }

  get #path(): string {
    return `/run/netns/${this.namespace}`
  }
}
