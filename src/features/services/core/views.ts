/** Describes services to people. */

import type { Base } from '../../../core/feature-part.ts'
import type { Address } from '../../../core/ip/address.ts'
import { isGone } from '../../../core/liveness/observations.ts'
import type { Problem } from '../../../core/note.ts'
import { counted, listed } from '../../../core/text/listed.ts'
import { shellWord } from '../../../core/text/shell-word.ts'
import type { Translation } from '../../../core/view.ts'
import type { ServiceView } from '../../offers.ts'
import type { Backends } from './backends.ts'
import type { Directory, Service } from './directory.ts'
import { titleOf } from './labels.ts'
import type { Lan } from './lan.ts'
import type { Backend } from './listing.ts'

const reasons = new Map([
  ['unread', 'its labels have not been read yet'],
  ['starting', 'its health check has not passed yet'],
  ['unhealthy', 'its health check fails'],
  ['paused', 'it is paused'],
  ['stopping', 'it is stopping'],
  ['ended', 'it has ended'],
  ['reused', 'it waits until other hosts know that it has a reused address'],
  ['host-down', 'its host is down'],
])

const unreadyShown = 5

interface ViewSources {
  readonly base: Base
  readonly directory: Directory
  readonly backends: Backends
  readonly lan: Lan
}

export class Views {
  readonly #sources: ViewSources

  constructor(sources: ViewSources) {
    this.#sources = sources
  }

  of(service: Service): ServiceView {
    const { backends, base } = this.#sources
    const { cluster, liveness } = base
    const offers = service.listings.flatMap(([node, { lan }]) =>
      lan.map((offer) => ({ ...offer, node })),
    )
    return {
      name: titleOf(service.name),
      addresses: service.claims.map(({ address }) => address.text),
      containers: backends.containersOf(service).map(({ name, node, backends: all }) => ({
        ...{ name, node, nodeName: cluster.records.nameOf(node), reason: reasonOf(all) },
        addresses: all.map(({ address }) => address.text),
        ready: all.some(({ unready }) => !unready),
      })),
      lan: [...Map.groupBy(offers, ({ address }) => address.text)].map(([address, all]) => ({
        address,
        holders: all.flatMap(({ node, tenure }) =>
          tenure && !isGone(liveness.of(node)) ? cluster.records.nameOf(node) : [],
        ),
      })),
    }
  }

  unready(): Problem[] {
    const { backends, directory } = this.#sources
    const names = [...backends.unready].sort()
    const shown = names.slice(0, unreadyShown).flatMap((name) => directory.get(name) ?? [])
    return shown.map((service, at) => {
      const view = this.of(service)
      return {
        code: 'service-unready',
        service: view.name,
        cause: whyUnready(view),
        isEmpty: view.containers.length === 0,
        others: at === unreadyShown - 1 ? names.length - unreadyShown : 0,
      }
    })
  }

  translationOf(address: Address): Translation | undefined {
    const { backends, directory, lan, base } = this.#sources
    const served = backends.at(address)
    const service = served && directory.get(served.service)
    if (service) return translation(this.of(service), served.spread.targets)
    const onLan = lan.serviceAt(address)
    if (!onLan) return undefined
    const view = this.of(onLan)
    const holders = view.lan.flatMap((each) => (each.address === address.text ? each.holders : []))
    const targets = backends
      .containersOf(onLan)
      .filter(({ node }) => holders.includes(base.cluster.records.nameOf(node)))
      .flatMap((each) => each.backends)
      .flatMap((each) =>
        each.address.family === address.family && !each.unready ? each.address : [],
      )
    return translation(view, targets, 'LAN ')
  }
}

/** Completes "because". */
function whyUnready({ containers, addresses }: ServiceView): string {
  if (containers.length === 0) return 'it has no container'
  if (addresses.length === 0) return 'it has no address'
  const each = containers.map(
    ({ name, nodeName, reason }) =>
      `${name} on ${nodeName} (${reason || 'only in another family'})`,
  )
  return `no container is ready: ${listed(each)}`
}

function translation(view: ServiceView, targets: readonly Address[], place = ''): Translation {
  const where =
    targets.length > 0
      ? `which leads to ${counted(targets.length, 'ready container')}: ${listed(targets.map(({ text }) => text))}`
      : `which refuses connections, because ${whyUnready(view)}`
  return {
    text: `the ${place}address of the service ${view.name}, ${where}`,
    targets,
    fix: `starling services ${shellWord(view.name)} shows its containers`,
  }
}

function reasonOf(backends: readonly Backend[]): string {
  const [first, ...others] = backends.filter(({ unready }) => unready)
  if (!first) return ''
  const port = /^port-(\d+)$/.exec(first.unready)?.[1]
  const reason = port
    ? `it accepts no connections on port ${port}`
    : (reasons.get(first.unready) ?? first.unready)
  return others.length + 1 < backends.length ? `${reason} over IPv${first.address.family}` : reason
}
