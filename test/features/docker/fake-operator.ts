/**
 * A fake agent for tests of the Docker driver. It has one subnet per family and grants addresses in ascending order.
 */

import {
  attachmentKey,
  type ContainerAttachment,
  type Lease,
  type LeaseRequest,
} from '../../../src/core/addresses/lease.ts'
import { type Address, address } from '../../../src/core/ip/address.ts'
import { gatewayOf } from '../../../src/core/ip/pool.ts'
import { containsAddress, type Prefix } from '../../../src/core/ip/prefix.ts'
import type { CommandResult } from '../../../src/core/vocabulary/effect.ts'
import type { AgentCommand } from '../../../src/core/vocabulary/event.ts'
import type { AgentView } from '../../../src/core/vocabulary/view.ts'
import type { AgentControl } from '../../../src/ports/agent-control.ts'
import { healthyView } from '../../cli/fake-agent.ts'

export class FakeAgentControl implements AgentControl {
  readonly commands: AgentCommand[] = []
  readonly leases = new Map<string, Lease>()
  subnets: readonly Prefix[]
  /** If set, the result of every command. */
  forcedResult: CommandResult | undefined
  featureViews: Partial<AgentView> = {}

  constructor(...subnets: readonly Prefix[]) {
    this.subnets = subnets
  }

  view(): AgentView {
    const all = () => [...this.leases.values()]
    return {
      ...healthyView(),
      ...this.featureViews,
      ipam: {
        subnets: this.subnets.map((prefix) => ({
          prefix,
          gateway: gatewayOf(prefix),
          size: 0n,
          used: 0,
          resting: 0,
          withheld: 0,
          free: 0n,
        })),
        leases: all,
        resting: () => [],
        reusedEarly: 0,
        of: (attachment) =>
          all().filter((lease) => attachmentKey(lease.attachment) === attachmentKey(attachment)),
        at: ({ text }) => this.leases.get(text),
        lastAt: () => undefined,
      },
    }
  }

  async command(command: AgentCommand): Promise<CommandResult> {
    this.commands.push(command)
    if (this.forcedResult) return this.forcedResult
    if (command.type === 'allocate') return this.#allocate(command.request)
    if (command.type === 'release') return this.#release(command.attachment)
    const lease = command.type === 'describe' && this.leases.get(command.address.text)
    if (!lease) return { ok: false, code: 'internal', message: command.type }
    this.leases.set(lease.address.text, { ...lease, ...command.details })
    return { ok: true, message: 'described' }
  }

  watch(): () => void {
    return () => {}
  }

  #allocate(request: LeaseRequest): CommandResult {
    const held = this.view().ipam.of(request.attachment)
    if (held.length > 0) return { ok: true, message: 'held', leases: held }
    const [requested] = request.addresses
    if (requested && this.leases.has(requested.text)) {
      return { ok: false, code: 'address-taken', message: `${requested.text} is taken` }
    }
    const families = request.families === 'served' ? [4 as const] : request.families
    const subnet = this.subnets.find(({ family }) => families.includes(family))
    const free = requested ?? (subnet && this.#findFreeAddress(subnet))
    if (!subnet || !free) return { ok: false, code: 'exhausted', message: 'no address is free' }
    const { attachment, name, witness, mac } = request
    const lease: Lease = {
      attachment,
      address: free,
      subnet,
      name,
      sinceMs: 0,
      witness,
      seenBy: '',
      mac,
    }
    this.leases.set(free.text, lease)
    return { ok: true, message: 'granted', leases: [lease] }
  }

  #findFreeAddress(subnet: Prefix): Address | undefined {
    for (let value = subnet.first + 2n; value < subnet.last; value += 1n) {
      const candidate = address(subnet.family, value)
      if (containsAddress(subnet, candidate) && !this.leases.has(candidate.text)) return candidate
    }
    return undefined
  }

  #release(attachment: ContainerAttachment): CommandResult {
    const held = this.view().ipam.of(attachment)
    for (const lease of held) this.leases.delete(lease.address.text)
    return { ok: true, message: 'released', leases: held }
  }
}
