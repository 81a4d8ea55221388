/** Collects the names to anonymize in a support bundle, such as those of hosts and containers. */

import { parseAddress } from '../../core/ip/address.ts'
import type * as api from '../../wire/proto/starling.ts'
import { parseSeedEndpoint } from '../../wire/seed.ts'
import type { AgentFacts } from './check.ts'

export interface NameToAnonymize {
  readonly name: string
  readonly kind: string
}

export function collectNamesToAnonymize(sources: {
  readonly agent: AgentFacts | undefined
  readonly leases: readonly api.LeaseInfo[]
  readonly events: readonly api.EventInfo[]
  readonly settings: readonly api.SettingInfo[]
  readonly links: readonly string[]
  readonly hostname: string
}): readonly NameToAnonymize[] {
  const { agent, leases, events, settings, links, hostname } = sources
  const of = (kind: string, ...names: readonly string[]): NameToAnonymize[] =>
    names.filter((name) => name !== '').map((name) => ({ name, kind }))
  const setting = (key: string): readonly string[] =>
    settings.find((each) => each.key === key)?.values ?? []
  const places = setting('seed').map((seed) => parseSeedEndpoint(seed)?.host ?? seed)
  return [
    ...of('node', agent?.status.name ?? '', ...setting('name'), hostname),
    ...of('node', ...(agent?.peers ?? []).flatMap(({ name, missedBy }) => [name, ...missedBy])),
    ...of('node', ...(agent?.claims ?? []).map(({ name }) => name)),
    ...of('node', ...(agent?.routes ?? []).map(({ name }) => name)),
    ...of('cluster', agent?.status.cluster ?? '', ...setting('cluster')),
    ...of('host', ...[...places, ...setting('webName')].filter((name) => !parseAddress(name))),
    ...leases.flatMap(({ id, name, names, network, lostTo }) => [
      ...of('container', id, id.slice(0, 12)),
      ...of('lease', name, ...names),
      ...of('network', network),
      ...of('node', lostTo),
    ]),
    ...events.flatMap((event) => of('name', ...namesOfEvent(event))),
    ...of('interface', ...links.filter((link) => !isUsual(link))),
    ...of('group', ...setting('socketGroup'), ...setting('socketReadGroup')),
    ...of(
      'operator',
      ...setting('operatorKey').map((key) => key.replace('starling-operator:', '')),
    ),
  ]
}

/** True for standard interface names, which need no anonymizing. */
const isUsual = (link: string): boolean =>
  /^(lo|eth\d+|en[ops]\d\w*|wl[ops]\d\w*|docker\d+|br\d+|veth.*|v-c\d+|starling\d+|wg\d+|tun\d+|tap\d+|bond\d+|cni\d+|sit\d+|tunl\d+|gre\d+|ip6tnl\d+|erspan\d+|gretap\d+|ip_vti\d+|ip6_vti\d+|ip6gre\d+)$/.test(
    link,
  )

/**
 * The event fields that hold names to anonymize. Two more fields hold names only in some events: `subject` if the
 * event's code matches `seedCodes`, and `id` if it matches `leaseCodes`.
 */
const nameFields = [
  'name',
  'rivalName',
  'winner',
  'names',
  'certified',
  'admittedName',
  'refusedName',
]
const seedCodes =
  /^(seed-|join-held|handshake-failed|dial-forbidden|peer-|not-admitted|trouble-over)/
const leaseCodes = /^(lease-|address-lost)/

function namesOfEvent({ code, fields }: api.EventInfo): string[] {
  const facts = JSON.parse(fields) as Record<string, unknown>
  const textsAt = (...keys: string[]): string[] =>
    keys.flatMap((key) => [facts[key] ?? []].flat()).filter((each) => typeof each === 'string')
  // In bridge and uplink events, `name` is an interface name. Do not collect it here, because interface names are
  // handled separately.
  const names =
    code.startsWith('bridge-') || code.startsWith('uplink-') ? [] : textsAt(...nameFields)
  const lists = Array.isArray(facts.by) ? textsAt('by') : []
  const hosts = seedCodes.test(code) ? textsAt('subject', 'seeds') : []
  const leases = leaseCodes.test(code) ? textsAt('id', 'network') : []
  const places = hosts.map((host) => parseSeedEndpoint(host)?.host ?? host)
  const ofDocker = [
    ...(code === 'docker-containers-down'
      ? textsAt('reason').flatMap((all) => all.split(' '))
      : []),
    ...(code === 'docker-network-missing' ? textsAt('subject') : []),
  ]
  return [
    ...names,
    ...lists,
    ...places.filter((place) => !parseAddress(place)),
    ...leases,
    ...ofDocker,
  ]
}
