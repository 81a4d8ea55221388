/** Builds the descriptions of services that the CLI and the web page show. */

import type { Base } from '../../../core/agent/feature-state-machine.ts'
import type { Address } from '../../../core/ip/address.ts'
import type { NodeId } from '../../../core/records/record.ts'
import { formatCountedNoun, formatShortList } from '../../../core/text/format-list.ts'
import { quoteShellWord } from '../../../core/text/shell-word.ts'
import type { Problem } from '../../../core/vocabulary/note.ts'
import type { DnatExplanation } from '../../../core/vocabulary/view.ts'
import type { ServiceView } from '../../offers.ts'
import type { ServiceBackends } from './backends.ts'
import type { Service, ServiceDirectory } from './directory.ts'
import { serviceDisplayName } from './labels.ts'
import type { RequestsForLanAddresses } from './lan/requests-for-lan-addresses.ts'
import {
  type Backend,
  isConfirmedOwnerOfLanAddress,
  type OfferToHoldLanAddress,
} from './listing.ts'
import { readyAddresses } from './local-service-containers.ts'

const notReadyMessages = new Map([
  ['unread', 'its labels have not been read yet'],
  ['starting', 'its health check has not passed yet'],
  ['unhealthy', 'its health check fails'],
  ['paused', 'it is paused'],
  ['stopping', 'it is stopping'],
  ['ended', 'it has ended'],
  ['superseded', 'a copy on another host has replaced it'],
  ['reused', 'it waits until other hosts know that it has a reused address'],
  ['path-silent', 'packets from this host do not reach its host'],
  ['host-down', 'its host is down'],
])

const maxUnreadyReported = 5

interface ServiceViewBuilderDeps {
  readonly base: Base
  readonly directory: ServiceDirectory
  readonly backends: ServiceBackends
  readonly requests: RequestsForLanAddresses
}

export class ServiceViewBuilder {
  readonly #deps: ServiceViewBuilderDeps

  constructor(deps: ServiceViewBuilderDeps) {
    this.#deps = deps
  }

  build(service: Service): ServiceView {
    const { backends, base } = this.#deps
    const { cluster } = base
    const offers = service.listings.flatMap(([node, { lan }]) =>
      lan.map((offer) => ({ ...offer, node })),
    )
    return {
      name: serviceDisplayName(service.name),
      addresses: service.claims.map(({ address }) => address.text),
      containers: backends.containersOf(service).map(({ name, node, backends: all }) => ({
        name,
        node,
        nodeName: cluster.records.nameOf(node),
        reason: describeNotReady(all),
        addresses: all.map(({ address }) => address.text),
        ready: all.some(({ unready }) => !unready),
      })),
      lan: [...Map.groupBy(offers, ({ address }) => address.text)].map(([address, all]) => ({
        address,
        holders: this.#likelyHolders(all).map((node) => cluster.records.nameOf(node)),
      })),
    }
  }

  unreadyProblems(): Problem[] {
    const { backends, directory } = this.#deps
    const names = [...backends.unreadyServices].sort()
    const shown = names.slice(0, maxUnreadyReported).flatMap((name) => directory.get(name) ?? [])
    return shown.map((service, at) => {
      const view = this.build(service)
      return {
        code: 'service-unready',
        service: view.name,
        cause: whyUnready(view),
        isEmpty: view.containers.length === 0,
        others: at === maxUnreadyReported - 1 ? names.length - maxUnreadyReported : 0,
      }
    })
  }

  translationOf(address: Address): DnatExplanation | undefined {
    const { backends, directory, requests } = this.#deps
    const served = backends.at(address)
    const service = served && directory.get(served.service)
    if (service) return explainDnat(this.build(service), served.backendSet.targets)
    const offers = (requests.byAddress().get(address.text) ?? []).flatMap(
      ({ offer, node, service: name }) =>
        offer && !requests.hasLostLanAddresses(node) ? { ...offer, node, name } : [],
    )
    const holders = this.#likelyHolders(offers)
    const services = [...new Set(offers.map(({ name }) => name))].flatMap(
      (name) => directory.get(name) ?? [],
    )
    const all = services.map((each) => {
      const there = backends.containersOf(each).filter(({ node }) => holders.includes(node))
      return explainDnat(this.build(each), readyAddresses(there, address.family), 'LAN ')
    })
    const text = all.map((each) => each.text).join('; and ')
    return all[0] && { ...all[0], text, targets: all.flatMap(({ targets }) => targets) }
  }

  /**
   * Returns the nodes that most likely hold a floating IP address. Of the nodes that claim the address, returns the
   * first group that is not empty:
   * 1. live nodes that have received client traffic on the address;
   * 2. live nodes;
   * 3. all nodes.
   */
  #likelyHolders(offers: readonly (OfferToHoldLanAddress & { readonly node: NodeId })[]): NodeId[] {
    const { base, requests } = this.#deps
    const all = offers.filter(({ node, tenure }) => tenure && !requests.hasLostLanAddresses(node))
    const alive = all.filter(({ node }) => base.liveness.stateOf(node) === 'alive')
    const confirmed = alive.filter(({ tenure }) => tenure && isConfirmedOwnerOfLanAddress(tenure))
    return ([confirmed, alive].find(({ length }) => length > 0) ?? all).map(({ node }) => node)
  }
}

/** Explains why a service refuses connections. The text is worded to follow "because" in a message. */
function whyUnready({ containers, addresses }: ServiceView): string {
  if (containers.length === 0) return 'it has no container'
  if (addresses.length === 0) return 'it has no address'
  const each = containers.map(
    ({ name, nodeName, reason }) =>
      `${name} on ${nodeName} (${reason || 'only in another family'})`,
  )
  return `no container is ready: ${formatShortList(each)}`
}

function explainDnat(
  view: ServiceView,
  targets: readonly Address[],
  addressKind = '',
): DnatExplanation {
  const where =
    targets.length > 0
      ? `which leads to ${formatCountedNoun(targets.length, 'ready container')}: ${formatShortList(targets.map(({ text }) => text))}`
      : `which refuses connections, because ${whyUnready(view)}`
  return {
    text: `the ${addressKind}address of the service ${view.name}, ${where}`,
    targets,
    fix: `starling services ${quoteShellWord(view.name)} shows its containers`,
  }
}

function describeNotReady(backends: readonly Backend[]): string {
  const [first, ...others] = backends.filter(({ unready }) => unready)
  if (!first?.unready) return ''
  const port = /^port-(\d+)$/.exec(first.unready)?.[1]
  const reason = port
    ? `it accepts no connections on port ${port}`
    : (notReadyMessages.get(first.unready) ?? first.unready)
  return others.length + 1 < backends.length ? `${reason} over IPv${first.address.family}` : reason
}
