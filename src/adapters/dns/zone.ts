/** Answers questions about the cluster's names and addresses. */

import type { Answer, Question } from 'dns-packet'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import { domain, isName } from '../../core/names/naming.ts'
import type { NamesView } from '../../core/view.ts'
import { ttlSeconds as ttl } from './message.ts'

/** `outside`: the host's resolvers must answer. `absent`: the name does not exist. */
export type Finding = readonly Answer[] | 'absent' | 'outside'

export interface Asker {
  readonly project: string
  /** Differs from call to call, so that clients spread over the containers of one name. */
  readonly turn: number
  /** True if the asker's Docker has this name for a container of another project. */
  isOthersInDocker(name: string): boolean
}

/**
 * A client that finds no `db.starling.internal` asks for `db`, which Docker answers with any project's container on the
 * host. Only an address ends that search, and no connection to these can be made.
 */
const nowhere = ['255.255.255.255', 'ff01::1'].flatMap((text) => parseAddress(text) ?? [])

/** False if the answer cannot depend on what the cluster knows. */
export function mayBeOurs({ name, type }: Question): boolean {
  return type === 'PTR' || relativeOf(name.toLowerCase()) !== undefined || isBare(name, type)
}

export function lookUp(names: NamesView, question: Question, asker: Asker): Finding {
  const { type } = question
  const name = question.name.toLowerCase()
  const relative = relativeOf(name)
  if (relative === '') return []
  if (relative !== undefined) return addressRecords(names, relative, question, asker) ?? 'absent'
  if (isBare(name, type)) return addressRecords(names, name, question, asker) ?? 'outside'
  const address = type === 'PTR' ? reversed(name) : undefined
  if (!address || names.ownerOf(address) === undefined) return 'outside'
  const found = names.nameOf(address)
  if (found === undefined) return 'absent'
  return [{ type: 'PTR', name: question.name, ttl, data: `${found}.${domain}` }]
}

function relativeOf(name: string): string | undefined {
  if (name === domain) return ''
  return name.endsWith(`.${domain}`) ? name.slice(0, -domain.length - 1) : undefined
}

/** Docker passes `db` on as it is, and musl then tries no search domain. */
const isBare = (name: string, type: string): boolean =>
  (type === 'A' || type === 'AAAA') && !name.includes('.') && name !== 'localhost'

function addressRecords(
  names: NamesView,
  name: string,
  question: Question,
  { project, turn, isOthersInDocker }: Asker,
): Answer[] | undefined {
  const found = isName(name) ? names.resolve({ name, project }, turn) : []
  const all = found.length === 0 && isOthersInDocker(name) ? nowhere : found
  if (all.length === 0) return undefined
  const type = question.type === 'AAAA' ? 'AAAA' : 'A'
  // RFC 8482 lets a server choose one type for ANY.
  if (type !== question.type && String(question.type) !== 'ANY') return []
  const ofFamily = all.filter(({ family }) => family === (type === 'A' ? 4 : 6))
  return shuffled(ofFamily).map(({ text }) => ({ type, name: question.name, ttl, data: text }))
}

const shuffled = (addresses: readonly Address[]): Address[] =>
  addresses
    .map((address) => ({ address, place: Math.random() }))
    .sort((a, b) => a.place - b.place)
    .map(({ address }) => address)

function reversed(name: string): Address | undefined {
  const [, octets] = /^((?:\d+\.){4})in-addr\.arpa$/.exec(name) ?? []
  if (octets) return parseAddress(octets.split('.', 4).reverse().join('.'))
  const [, nibbles = ''] = /^((?:[0-9a-f]\.){32})ip6\.arpa$/.exec(name) ?? []
  const groups = nibbles.split('.').reverse().join('').match(/.{4}/g)
  return groups ? parseAddress(groups.join(':')) : undefined
}
