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
  const namesOfKind = (kind: string, ...names: readonly string[]): NameToAnonymize[] =>
    names.filter((name) => name !== '').map((name) => ({ name, kind }))
  const setting = (key: string): readonly string[] =>
    settings.find((each) => each.key === key)?.values ?? []
  const seedHosts = setting('seed').map((seed) => parseSeedEndpoint(seed)?.host ?? seed)
  return [
    ...namesOfKind('node', agent?.status.name ?? '', ...setting('name'), hostname),
    ...namesOfKind(
      'node',
      ...(agent?.peers ?? []).flatMap(({ name, missedBy }) => [name, ...missedBy]),
    ),
    ...namesOfKind('node', ...(agent?.claims ?? []).map(({ name }) => name)),
    ...namesOfKind('node', ...(agent?.routes ?? []).map(({ name }) => name)),
    ...namesOfKind('cluster', agent?.status.cluster ?? '', ...setting('cluster')),
    ...namesOfKind(
      'host',
      ...[...seedHosts, ...setting('webName')].filter((name) => !parseAddress(name)),
    ),
    ...leases.flatMap(({ id, name, names, network, lostTo }) => [
      ...namesOfKind('container', id, id.slice(0, 12)),
      ...namesOfKind('lease', name, ...names),
      ...namesOfKind('network', network),
      ...namesOfKind('node', lostTo),
    ]),
    ...events.flatMap((event) => namesOfKind('name', ...namesOfEvent(event))),
    ...namesOfKind('interface', ...links.filter((link) => !isStandardInterfaceName(link))),
    ...namesOfKind('group', ...setting('socketGroup'), ...setting('socketReadGroup')),
    ...namesOfKind(
      'operator',
      ...setting('operatorKey').map((key) => key.replace('starling-operator:', '')),
    ),
  ]
}

/** True for standard interface names, which need no anonymizing. */
const isStandardInterfaceName = (link: string): boolean =>
  /^(lo|eth\d+|en[ops]\d\w*|wl[ops]\d\w*|docker\d+|br\d+|veth.*|v-c\d+|starling\d+|wg\d+|tun\d+|tap\d+|bond\d+|cni\d+|sit\d+|tunl\d+|gre\d+|ip6tnl\d+|erspan\d+|gretap\d+|ip_vti\d+|ip6_vti\d+|ip6gre\d+)$/.test(
    link,
  )

/**
 * The event fields that always hold names to anonymize. `subject` also holds a name in events about seeds, and so does
 * `id` in events about leases.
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
const seedEventPattern =
  /^(seed-|join-held|handshake-failed|dial-forbidden|peer-|not-admitted|trouble-over)/
const leaseEventPattern = /^(lease-|address-lost)/

function namesOfEvent({ code, fields }: api.EventInfo): string[] {
  const facts = JSON.parse(fields) as Record<string, unknown>
  const textsAt = (...keys: string[]): string[] =>
    keys.flatMap((key) => [facts[key] ?? []].flat()).filter((each) => typeof each === 'string')
  // In bridge and uplink events, `name` is an interface name. Do not collect it here, because interface names are
  // handled separately.
  const names =
    code.startsWith('bridge-') || code.startsWith('uplink-') ? [] : textsAt(...nameFields)
  const lists = Array.isArray(facts.by) ? textsAt('by') : []
  const hosts = seedEventPattern.test(code) ? textsAt('subject', 'seeds') : []
  const leases = leaseEventPattern.test(code) ? textsAt('id', 'network') : []
  const places = hosts.map((host) => parseSeedEndpoint(host)?.host ?? host)
  const dockerNames = [
    ...(code === 'docker-containers-down'
      ? textsAt('reason').flatMap((all) => all.split(' '))
      : []),
    ...(code === 'docker-network-missing' ? textsAt('subject') : []),
    ...(code.startsWith('labels-') ? textsAt('container', 'containers', 'reader', 'labels') : []),
  ]
  return [
    ...names,
    ...lists,
    ...places.filter((place) => !parseAddress(place)),
    ...leases,
    ...dockerNames.filter((name) => !parseAddress(name)),
  ]
}
