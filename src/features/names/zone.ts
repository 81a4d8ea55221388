/** Answers questions about the cluster's names and addresses. */

import type { Answer, Question } from 'dns-packet'
import { domain, isName } from '../../core/addresses/naming.ts'
import { type Address, parseAddress } from '../../core/ip/address.ts'
import type { NamesView, ServicesView } from '../offers.ts'

/** An answer's owner is always the name in the question. */
export type Data = Address | OtherData
export type OtherData = Pick<Answer & { type: 'PTR' | 'SOA' }, 'type' | 'data'>

export interface Finding {
  /** Undefined if the name does not exist. */
  readonly answers: readonly Data[] | undefined
  /** The zone that a negative answer names. */
  readonly zone: string
}

export interface Asker {
  readonly project: string
  readonly services?: ServicesView | undefined
  /** Differs from call to call, so that clients spread over the containers of one name. */
  readonly turn: number
  /** Looks the name up on the asker's networks other than starling's. */
  onOwnNetworks(name: string): readonly Address[]
  /** True if the container with this address on such a network is on starling's too. */
  isLeased(address: Address): boolean
  /** True if the asker's Docker has this name for a container of another project. */
  isOthersInDocker(name: string): boolean
}

/** Short, because a container that restarts gets another address. */
export const ttlSeconds = 1

/** Sets for caches how long a missing name stays missing. */
export const soa: OtherData = {
  type: 'SOA',
  data: { mname: domain, rname: domain, serial: 1, minimum: ttlSeconds },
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

/** Returns undefined if the host's resolvers must answer. */
export function lookUp(names: NamesView, question: Question, asker: Asker): Finding | undefined {
  const { type } = question
  const name = question.name.toLowerCase()
  const relative = relativeOf(name)
  if (relative === '') return { answers: isAsked('SOA', type) ? [soa] : [], zone: domain }
  if (relative !== undefined) {
    const answers = addressRecords(names, relative, type, asker)
    // NXDOMAIN would deny the names below, too (RFC 8020).
    const isParent = () => isName(relative) && names.hasBelow({ ...asker, name: relative })
    return { answers: answers ?? (isParent() ? [] : undefined), zone: domain }
  }
  if (isBare(name, type)) {
    const answers = addressRecords(names, name, type, asker)
    return answers && { answers, zone: name }
  }
  const address = reversed(name)
  const service = address && asker.services?.nameOf(address)
  if (!address || (service ?? names.ownerOf(address)) === undefined) return undefined
  const found = service ?? names.nameOf(address)
  const zone = name.slice(name.indexOf('.') + 1)
  if (found === undefined) return { answers: undefined, zone }
  return {
    answers: isAsked('PTR', type) ? [{ type: 'PTR', data: `${found}.${domain}` }] : [],
    zone,
  }
}

/** RFC 8482 lets a server choose one type for ANY. */
const isAsked = (type: string, asked: string): boolean => asked === type || asked === 'ANY'

const inDomain = `.${domain}`

function relativeOf(name: string): string | undefined {
  if (name === domain) return ''
  return name.endsWith(inDomain) ? name.slice(0, -inDomain.length) : undefined
}

/** As in Swarm, `tasks.NAME` gives the containers, even if their service has an address. */
const tasks = /^tasks\./

/** Docker passes `db` and `tasks.db` on as they are, and musl then tries no search domain. */
const isBare = (name: string, type: string): boolean =>
  (type === 'A' || type === 'AAAA') &&
  !name.replace(tasks, '').includes('.') &&
  name !== 'localhost'

function addressRecords(
  names: NamesView,
  name: string,
  asked: string,
  asker: Asker,
): Data[] | undefined {
  const all = addressesOf(names, name, asker)
  if (all.length === 0) return undefined
  const type = asked === 'AAAA' ? 'AAAA' : 'A'
  if (!isAsked(type, asked)) return []
  const ofFamily = all.filter(({ family }) => family === (type === 'A' ? 4 : 6))
  return ofFamily.length > 1 ? shuffled(ofFamily) : ofFamily
}

function addressesOf(names: NamesView, name: string, asker: Asker): readonly Address[] {
  const { project, services } = asker
  const ofProject =
    project === '' ? undefined : services?.answerFor(`${name}.${project}`, asker.turn)
  // The project's own network has only this host's containers of a service.
  if (ofProject?.isFirm) return ofProject.addresses
  const own = asker.onOwnNetworks(name)
  // Docker shows a container there a moment before its labels make it part of its service.
  if (own.length > 0 && !(ofProject && own.every(asker.isLeased))) return own
  const found = isName(name) ? names.resolve({ name, project, services }, asker.turn) : []
  if (found.length > 0) return found
  if (isName(name) && tasks.test(name))
    return names.resolve({ name: name.replace(tasks, ''), project }, asker.turn)
  return asker.isOthersInDocker(name) ? nowhere : []
}

const shuffled = (addresses: readonly Address[]): Address[] =>
  addresses
    .map((address) => ({ address, place: Math.random() }))
    .sort((a, b) => a.place - b.place)
    .map(({ address }) => address)

function reversed(name: string): Address | undefined {
  if (!name.endsWith('.arpa')) return undefined
  const [, octets] = /^((?:\d+\.){4})in-addr\.arpa$/.exec(name) ?? []
  if (octets) return parseAddress(octets.split('.', 4).reverse().join('.'))
  const [, nibbles = ''] = /^((?:[0-9a-f]\.){32})ip6\.arpa$/.exec(name) ?? []
  const groups = nibbles.split('.').reverse().join('').match(/.{4}/g)
  return groups ? parseAddress(groups.join(':')) : undefined
}
