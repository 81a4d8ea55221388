/** Isolates containers by their projects and labels, and tells other hosts who belongs where. */

import { isFound } from '../../../core/addresses/lease.ts'
import { domain } from '../../../core/addresses/naming.ts'
import type { Base, CreatePart } from '../../../core/feature-part.ts'
import { PacedField } from '../../../core/records/paced-field.ts'
import { type NodeId, recordIn } from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { Context } from '../../../core/step/context.ts'
import type { Groups } from './groups.ts'
import { type Attached, type Isolation, open, type Peer, type Rule } from './isolation.ts'
import { type Allowed, parseLabels } from './labels.ts'
import { memberLines } from './member-list.ts'
import { Members } from './members.ts'
import { Policy, type Source } from './policy.ts'

const spacingMsMin = 200
/** Keeps the cluster at 200 records a second if all hosts start containers without a pause. */
const spacingMsPerNode = 5

export const createPart: CreatePart = (context, base) =>
  new Policy(context, base, new Projects(context, base))

class Projects implements Source {
  readonly mode = 'projects'
  readonly #context: Context
  readonly #base: Base
  readonly #members: Members
  readonly #list: PacedField
  /** The names of the nodes that do not isolate projects. */
  readonly #differing = new Map<NodeId, string>()
  readonly #firstRevision: number

  constructor(context: Context, base: Base) {
    this.#context = context
    this.#base = base
    this.#members = new Members(base)
    const { records } = base.cluster
    const spacingMs = () => Math.max(spacingMsMin, spacingMsPerNode * records.size)
    this.#list = new PacedField(context, records, { field: 'members', spacingMs })
    this.#firstRevision = base.ipam.revision
  }

  get groups(): Groups {
    return this.#members.groups
  }

  /** Stored records may be older than the rules of the last run, which therefore stay unless this host needs new ones. */
  get isKnown(): boolean {
    const { ipam } = this.#base
    return this.#context.isInSync || ipam.size === 0 || ipam.revision !== this.#firstRevision
  }

  record(): { members: string } {
    return { members: this.#list.text }
  }

  changed({ node, after }: RecordChange): void {
    // This host's own list comes from its leases, which may be newer and more.
    if (node === this.#context.config.self) return
    const record = recordIn(after)
    this.#members.update(node, record?.members)
    if (record && record.members === undefined) this.#differing.set(node, record.name)
    else if (!this.#differing.delete(node)) return
    this.#context.wake('leases')
  }

  touched(): void {
    this.#members.touched()
  }

  classify(containers: readonly Attached[]): Isolation[] {
    this.#listMembers()
    const isolations = containers.map((leases) => isolationOf(leases, this.#members))
    this.#members.settle()
    return isolations
  }

  fill(): void {
    this.#members.flush()
  }

  report(): void {
    const nodes = [...this.#differing.values()].sort()
    const problem = { code: 'isolation-differs', nodes, isOnHere: true } as const
    this.#context.report('policy/differs', nodes.length > 0 && problem)
  }

  find(name: string): ReturnType<Members['find']> {
    return this.#members.find(name.toLowerCase().replace(/\.$/, '').replace(`.${domain}`, ''))
  }

  #listMembers(): void {
    const lines = memberLines(this.#base.ipam.view().leases())
    this.#members.update(this.#context.config.self, lines.join('\n'))
    const names = this.#list.set(lines)
    this.#context.report('policy/members', names > 0 && { code: 'members-left-out', names })
  }
}

const egress = open('projects limit only who calls a container')

function isolationOf(leases: Attached, members: Members): Isolation {
  const [{ naming, workload, address }] = leases
  const name = naming?.names[0] ?? address.text
  if (!leases.every(isDescribed)) {
    const ingress = { rules: [], reason: 'its runtime has not described it' }
    return { name, identity: undefined, ingress, egress }
  }
  const { project = '', names = [] } = naming ?? {}
  const facts = { name, identity: [project, ...names].join(' '), egress }
  const rules: Rule[] = [{ peers: [{ kind: 'published' }], ports: 'all', by: 'its runtime' }]
  if (project !== '') {
    const peers = [{ kind: 'group', group: members.project(project) } as const]
    rules.unshift({ peers, ports: 'all', by: 'its project' })
  }
  const labels = parseLabels(workload?.labels ?? [])
  if ('mistake' in labels)
    return { ...facts, ...labels, ingress: { rules, reason: `its label ${labels.mistake}` } }
  const { allowed, routes } = labels
  if (project === '' && !allowed)
    return { ...facts, routes, ingress: open('it has no project, and no label starling.allow') }
  for (const { caller, ports } of allowed ?? [])
    rules.push({ peers: [peerOf(caller, members)], ports, by: 'its label starling.allow' })
  const reason = project
    ? `it belongs to the project ${project}`
    : 'it has the label starling.allow'
  return { ...facts, routes, ingress: { rules, reason } }
}

/** Docker may give a name with the request, and the rest later. For CNI, the last release stored only the names. */
function isDescribed(lease: Attached[0]): boolean {
  const { door } = lease.attachment
  if (lease.workload) return true
  return door === 'cni' ? lease.naming !== undefined : door !== 'docker' && !isFound(lease)
}

function peerOf(caller: Allowed['caller'], members: Members): Peer {
  if (typeof caller === 'object') return { kind: 'block', prefix: caller, except: [] }
  return caller === '*' ? { kind: 'anyone' } : { kind: 'group', group: members.named(caller) }
}
