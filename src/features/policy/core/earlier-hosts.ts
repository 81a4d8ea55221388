/**
 * Knows the hosts whose agents identify projects by DNS names, as one build of 0.2.0 does. To such an agent, a project
 * without a DNS name is no project, and its containers are open.
 * So any of their containers without a project may belong to it.
 */

import { hostPrefix } from '../../../core/ip/prefix.ts'
import type { NodeId, NodeRecord } from '../../../core/records/record.ts'
import { extensionOf } from '../../../core/records/record.ts'
import type { Block } from './blocks.ts'
import { membersField } from './fields.ts'
import type { Rule } from './isolation.ts'
import { isExact, linesIn } from './member-text.ts'

export class EarlierHosts {
  readonly #records = new Map<NodeId, NodeRecord>()
  /** Undefined while no container has asked for them since the last change. */
  #rules: readonly Rule[] | undefined

  /** Returns true if rules that are in use have changed. */
  update(node: NodeId, record: NodeRecord | undefined): boolean {
    const members = extensionOf(record, membersField)
    if (record && members !== undefined && !isExact(members)) this.#records.set(node, record)
    else if (!this.#records.delete(node)) return false
    const wasUsed = this.#rules !== undefined
    this.#rules = undefined
    return wasUsed
  }

  /** Admits their containers that have no project. */
  get rules(): readonly Rule[] {
    if (this.#rules) return this.#rules
    const blocks = [...this.#records.values()].flatMap(blocksOf)
    const by = 'hosts of an earlier version, which cannot name its project'
    this.#rules =
      blocks.length > 0 ? [{ peers: [{ kind: 'blocks', blocks }], ports: 'all', by }] : []
    return this.#rules
  }
}

function blocksOf(record: NodeRecord): Block[] {
  const members = extensionOf(record, membersField) ?? ''
  const inProjects = linesIn(members, (word) => word.startsWith('@')).flatMap(([, all]) => all)
  return record.claims.map(({ prefix }) => ({
    prefix,
    except: inProjects.filter(({ family }) => family === prefix.family).map(hostPrefix),
  }))
}
