/** Finds the node or container that a name on the command line stands for. */

import type { ApiClient } from '../api/client.ts'
import type { FailureCode } from '../core/note.ts'
import { listed } from '../core/text/listed.ts'
import { codeOf } from '../ports/thrown.ts'
import type { DnsMessage, ExplainNodeResponse, NameMessage } from '../wire/proto/starling.ts'
import { actionMs, statusOf } from './session.ts'

export type Named =
  /** `node` is absent for a container. */
  | { readonly addresses: readonly string[]; readonly node?: ExplainNodeResponse }
  | { readonly code: FailureCode; readonly message: string }

/** Nodes come first. The full name reaches a container that has the name of a node. */
export async function findNamed(agent: ApiClient, written: string): Promise<Named> {
  const node = await unless('unknown-node', agent.call('ExplainNode', { node: written }, actionMs))
  if (node) return { node, addresses: node.peer.nextHops }
  const unknown = (message: string): Named => ({ code: 'unknown-node', message })
  const { dns, isolate } = await statusOf(agent)
  const member = isolate ? await findMember(agent, written) : undefined
  if (member) return member
  if (written.includes('/') && isolate !== 'policies')
    return {
      code: 'usage',
      message: `${JSON.stringify(written)} is not an address, prefix or name`,
    }
  if (!dns && isolate)
    return unknown(
      `no node or container is named ${written}: starling policy lists this host's containers`,
    )
  if (!dns)
    return unknown(
      `no node is named ${written}, and containers have names only with --dns: starling peers lists the nodes`,
    )
  const { names } = await agent.call('Names', {}, actionMs)
  const name = relativeName(written, dns)
  const [first, ...others] = names.filter((each) => each.name === name)
  if (first && others.length === 0) return { addresses: first.addresses }
  if (first) {
    const replicas = [first, ...others].map(replicaText)
    const message = `${replicas.length} containers are named ${name}, so give the address of one: ${listed(replicas)}`
    return { code: 'ambiguous-name', message }
  }
  // Inside its project, a container is known by the first part of its name.
  const longer = new Set(
    names.map((each) => each.name).filter((each) => each.startsWith(`${name}.`)),
  )
  const fix =
    longer.size > 0
      ? `add the project, as in ${listed([...longer])}`
      : 'starling peers and starling names list them'
  return unknown(`no node or container is named ${written}: ${fix}`)
}

/** Network policy knows containers without `dns` too, and Pods. */
async function findMember(agent: ApiClient, name: string): Promise<Named | undefined> {
  const { found } = await agent.call('FindContainers', { name }, actionMs)
  const [first, second] = found
  if (!first) return undefined
  const ambiguous = (message: string): Named => ({ code: 'ambiguous-name', message })
  if (second)
    return ambiguous(`${name} may be ${listed(found.map((each) => each.name))}: give the full name`)
  const families = Map.groupBy(first.addresses, (address) => address.includes(':'))
  const replicas = [...families.values()].find(({ length }) => length > 1)
  if (!replicas) return { addresses: first.addresses }
  return ambiguous(
    `${replicas.length} containers are named ${first.name}, so give the address of one: ${listed(replicas)}`,
  )
}

function relativeName(written: string, { domain }: DnsMessage): string {
  const name = written.toLowerCase().replace(/\.$/, '')
  return name.endsWith(`.${domain}`) ? name.slice(0, -domain.length - 1) : name
}

const replicaText = ({ addresses, nodeName }: NameMessage): string =>
  `${addresses[0]} on ${nodeName}`

/** Returns undefined if the agent refuses with this code. */
async function unless<T>(code: FailureCode, call: Promise<T>): Promise<T | undefined> {
  try {
    return await call
  } catch (thrown) {
    if (codeOf(thrown) === code) return undefined
    throw thrown
  }
}
