/** Isolates containers by their projects and labels, and publishes who belongs where. */

import { isFound, type Lease } from '../../../core/addresses/lease.ts'
import type { Base, CreatePart } from '../../../core/feature-part.ts'
import type { Problem } from '../../../core/note.ts'
import type { PacedField } from '../../../core/records/paced-field.ts'
import {
  type ExtensionValue,
  extensionOf,
  type NodeId,
  recordIn,
} from '../../../core/records/record.ts'
import type { RecordChange } from '../../../core/records/record-map.ts'
import type { Context } from '../../../core/step/context.ts'
import { EarlierHosts } from './earlier-hosts.ts'
import { membersField } from './fields.ts'
import type { Groups } from './groups.ts'
import { type Attached, type Isolation, open, type Peer, type Rule } from './isolation.ts'
import { type Allowed, parseLabels, withoutDomain } from './labels.ts'
import { pacedList } from './lists.ts'
import { dnsProjectWord, memberLines, wordsOf } from './member-list.ts'
import { projectText, projectWord } from './member-words.ts'
import { Members } from './members.ts'
import { NameCollisions } from './name-collisions.ts'
import { Policy, type Source } from './policy.ts'

export const createPart: CreatePart = (context, base) =>
  new Policy(context, base, new Projects(context, base))

class Projects implements Source {
  readonly mode = 'projects'
  readonly #context: Context
  readonly #base: Base
  readonly #members: Members
  readonly #collisions = new NameCollisions()
  readonly #earlier = new EarlierHosts()
  readonly #list: PacedField
  #leftOut = 0
  /** The names of the nodes that do not isolate projects. */
  readonly #differing = new Map<NodeId, string>()
  /** The leases of the last run. Undefined once one has come or gone. */
  #firstLeases: string | undefined

  constructor(context: Context, base: Base) {
    this.#context = context
    this.#base = base
    this.#members = new Members(base)
    this.#list = pacedList(context, base, membersField)
    this.#firstLeases = leasesText(base.ipam.view().leases())
  }

  get groups(): Groups {
    return this.#members.groups
  }

  /** Stored records may be older than the rules of the last run, which therefore stay unless this host needs new ones. */
  get isKnown(): boolean {
    return this.#context.isInSync || !this.#firstLeases
  }

  extension(): ExtensionValue {
    return [membersField.name, this.#list.text]
  }

  changed({ node, after }: RecordChange): boolean {
    this.#context.wake('leases')
    // This host's own list comes from its leases, which may be newer and more.
    if (node === this.#context.config.self) return false
    const record = recordIn(after)
    const members = extensionOf(record, membersField)
    this.#members.update(node, members)
    this.#collisions.update(node, members)
    if (record && members === undefined) this.#differing.set(node, record.name)
    else this.#differing.delete(node)
    return this.#earlier.update(node, record)
  }

  touched(): void {
    this.#members.touched()
  }

  classify(containers: readonly Attached[]): Isolation[] {
    this.#listMembers()
    const isolations = containers.map((leases) => isolationOf(leases, this.#members, this.#earlier))
    this.#members.settle()
    return isolations
  }

  identityOf(lease: Lease): string | undefined {
    return isDescribed(lease) ? identityOf(lease) : undefined
  }

  fill(): void {
    this.#members.flush()
  }

  problems(): Problem[] {
    // While the setting is staged, its own problem names these nodes.
    const nodes = this.#base.staged.isWaiting('isolate') ? [] : [...this.#differing.values()].sort()
    const own = this.#base.cluster.records.record(this.#context.config.self)
    const hasDns = own?.extensions?.some(([name]) => name === 'names')
    return [
      ...(nodes.length > 0 ? [{ code: 'isolation-differs', nodes, isOnHere: true } as const] : []),
      ...(this.#leftOut > 0 ? [{ code: 'members-left-out', names: this.#leftOut } as const] : []),
      ...(hasDns ? this.#collisions.all() : []).map(
        (each) => ({ code: 'names-collide', ...each }) as const,
      ),
    ]
  }

  find(name: string): ReturnType<Members['find']> {
    return this.#members.find(withoutDomain(name))
  }

  #listMembers(): void {
    const leases = this.#base.ipam.view().leases()
    if (this.#firstLeases && this.#firstLeases !== leasesText(leases)) this.#firstLeases = undefined
    const lines = memberLines(leases)
    for (const each of [this.#members, this.#collisions])
      each.update(this.#context.config.self, lines.join('\n'))
    this.#collisions.leased(leases)
    this.#leftOut = this.#list.set(lines)
  }
}

const leasesText = (leases: readonly Lease[]): string =>
  leases.map(({ address, sinceMs }) => `${address.text} ${sinceMs}`).join()

const egress = open('projects limit only who calls a container')

function isolationOf(leases: Attached, members: Members, earlier: EarlierHosts): Isolation {
  const [lease] = leases
  const { workload = {} } = lease
  const name = lease.naming?.names[0] ?? lease.address.text
  if (!leases.every(isDescribed)) {
    const ingress = { rules: [], reason: 'its runtime has not described it' }
    return { name, identity: undefined, ingress, egress }
  }
  const project = projectWord(workload)
  const { labels: own = [], imageLabels = [] } = workload
  const ignored = imageLabels.map(([key]) => key)
  const facts = { name, identity: identityOf(lease), egress, ignored }
  const rules: Rule[] = [{ peers: [{ kind: 'published' }], ports: 'all', by: 'its runtime' }]
  if (project) {
    const peers = [
      { kind: 'group', group: members.project(project, dnsProjectWord(lease)) } as const,
    ]
    rules.unshift({ peers, ports: 'all', by: 'its project' })
    if (!dnsProjectWord(lease)) rules.push(...earlier.rules)
  }
  // The operator may have set the same value. Where the container would be open without it, it grants nothing.
  const closing = project ? [] : imageLabels.filter(([key]) => key === 'starling.allow')
  const labels = parseLabels(
    own.some(([key]) => key === 'starling.allow') ? own : [...own, ...closing],
  )
  if ('mistake' in labels)
    return { ...facts, ...labels, ingress: { rules, reason: `its label ${labels.mistake}` } }
  const { allowed, routes } = labels
  if (!project && !allowed)
    return { ...facts, routes, ingress: open('it has no project, and no label starling.allow') }
  for (const { caller, ports } of allowed ?? [])
    rules.push({ peers: [peerOf(caller, members)], ports, by: 'its label starling.allow' })
  const reason = project
    ? `it belongs to the project ${projectText(project)}`
    : 'it has the label starling.allow'
  return { ...facts, routes, ingress: { rules, reason } }
}

const identityOf = (lease: Lease): string => wordsOf(lease).join(' ')

/** Docker may give a name with the request, and the rest later. */
function isDescribed(lease: Attached[0]): boolean {
  const { door } = lease.attachment
  return lease.workload !== undefined || (door !== 'cni' && door !== 'docker' && !isFound(lease))
}

function peerOf(caller: Allowed['caller'], members: Members): Peer {
  if (typeof caller === 'object')
    return { kind: 'blocks', blocks: [{ prefix: caller, except: [] }] }
  return caller === '*' ? { kind: 'anyone' } : { kind: 'group', group: members.named(caller) }
}
