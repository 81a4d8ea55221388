/**
 * Works around a bug in one build of starling 0.2.0, which publishes a container without its Compose project if the
 * project's name is not valid in DNS.
 *
 * To keep such a project connected, its local containers accept traffic from every projectless container on hosts that
 * run the buggy build.
 */

import { singleAddressPrefix } from '../../../../../core/ip/prefix.ts'
import type { NodeId, NodeRecord } from '../../../../../core/records/record.ts'
import { readLegacyContainerList } from '../../../../../core/records/record.ts'
import type { IpBlock } from '../../allowed/ip-blocks.ts'
import type { AllowRule } from '../../allowed/network-policy.ts'
import { legacyMembersField } from '../../fields.ts'
import { parseMembersFromLegacyText, usesCurrentMemberFormat } from './legacy-member-text.ts'

export class HostsRunningLegacyAgent {
  readonly #records = new Map<NodeId, NodeRecord>()
  /**
   * Caches the rules that allow traffic from hosts with older agents. Cleared when one of those hosts' records
   * changes, and rebuilt when a container next needs the rules.
   */
  #rules: readonly AllowRule[] | undefined

  /**
   * Records whether `node` runs an older agent that omits some project names. Returns true if the firewall rules must
   * be rebuilt.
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
   * Rules that allow traffic from every container that an older agent lists without a project. Such a container may
   * well belong to a project, because older agents omit project names that are not valid in DNS.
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
