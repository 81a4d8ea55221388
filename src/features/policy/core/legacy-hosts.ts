/**
 * Keeps a project's containers connected when some hosts run one particular build of starling 0.2.0.
 *
 * That build identifies a project by its DNS name. If the name is not valid in DNS, the build publishes the project's
 * containers as having no project. We cannot tell them from containers that really have none. The project's local
 * containers must therefore accept traffic from every container that those hosts publish without a project.
 */

import { singleAddressPrefix } from '../../../core/ip/prefix.ts'
import type { NodeId, NodeRecord } from '../../../core/records/record.ts'
import { readLegacyContainerList } from '../../../core/records/record.ts'
import type { IpBlock } from './blocks.ts'
import { legacyMembersField } from './fields.ts'
import type { AllowRule } from './isolation.ts'
import { parseMembersFromLegacyText, usesCurrentMemberFormat } from './member-text.ts'

export class HostsRunningLegacyAgent {
  readonly #records = new Map<NodeId, NodeRecord>()
  /**
   * Caches the rules that allow traffic from hosts with older agents. Cleared when one of those hosts' records
   * changes, and rebuilt when a container next needs the rules.
   */
  #rules: readonly AllowRule[] | undefined

  /**
   * Records whether a node runs an older agent that does not publish exact project names. Returns true if some
   * container uses the allow rules for traffic from older agents, and those rules must now be rebuilt.
   */
  update(node: NodeId, record: NodeRecord | undefined): boolean {
    const members = readLegacyContainerList(record, legacyMembersField)
    if (record && members !== undefined && !usesCurrentMemberFormat(members))
      this.#records.set(node, record)
    else if (!this.#records.delete(node)) return false
    const wasUsed = this.#rules !== undefined
    this.#rules = undefined
    return wasUsed
  }

  /**
   * Rules for traffic from hosts that run an older agent. Older agents do not publish a container's project if its
   * name is not valid in DNS. These rules therefore admit every container on those hosts that has no published
   * project.
   */
  get rules(): readonly AllowRule[] {
    if (this.#rules) return this.#rules
    const blocks = [...this.#records.values()].flatMap(ipBlocksOutsideProjects)
    const by = 'hosts of an earlier version, which cannot name its project'
    this.#rules =
      blocks.length > 0 ? [{ peers: [{ kind: 'blocks', blocks }], ports: 'all', by }] : []
    return this.#rules
  }
}

function ipBlocksOutsideProjects(record: NodeRecord): IpBlock[] {
  const members = readLegacyContainerList(record, legacyMembersField) ?? ''
  const inProjects = parseMembersFromLegacyText(members, (word) => word.startsWith('@')).flatMap(
    ([, all]) => all,
  )
  return record.claims.map(({ prefix }) => ({
    prefix,
    except: inProjects.filter(({ family }) => family === prefix.family).map(singleAddressPrefix),
  }))
}
