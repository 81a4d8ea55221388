/** Turns what a runtime calls a container into DNS names. */

import { type Address, address, type Family } from '../ip/address.ts'
import type { Workload } from './workload.ts'

export const domain = 'starling.internal'

/** The same on every host, so that one Compose file serves all: 169.254.83.53 and fd53:83::53. */
export const nameserver: Readonly<Record<Family, Address>> = {
  4: address(4, 0xa9fe_5335n),
  6: address(6, 0xfd53_0083_0000_0000_0000_0000_0000_0053n),
}

/** All names are relative to `domain`. */
export interface Naming {
  /** Not empty. The first one answers reverse lookups. */
  readonly names: readonly string[]
  /** The container looks for a name under this one first. Empty if it belongs to no project. */
  readonly project: string
}

export const namesMax = 16
const labelLengthMax = 63
/** Leaves room for the domain. */
export const nameLengthMax = 200

/** Returns undefined if none of the texts gives a name. */
export function namingOf(texts: readonly string[], project = ''): Naming | undefined {
  const names = [...new Set(texts.map(dnsName))].filter(isName).slice(0, namesMax)
  return names.length === 0 ? undefined : { names, project: dnsName(project) }
}

/** Aliases, among which Compose puts the service, count only inside the project. */
export function containerNaming({
  name = '',
  aliases = [],
  project = '',
}: Workload): Naming | undefined {
  const usable = aliases.filter((alias) => dnsName(alias) !== '')
  return namingOf([name, ...usable.map((alias) => `${alias}.${project}`)], project)
}

/** Each launch of a Nomad job has names of its own, so that its groups find each other and not those of another launch. */
export function jobNaming({
  name = '',
  namespace = '',
  service = '',
}: Workload): Naming | undefined {
  const job = `${name}.${namespace}`
  return namingOf([`${service}.${job}`, job], job)
}

export const isName = (text: string): boolean =>
  text.length <= nameLengthMax && /^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*$/.test(text)

/** Underscores stay, because applications look up what their runtime allows. */
const dnsName = (text: string): string =>
  text
    .toLowerCase()
    .split('.')
    .map((label) => label.match(/[a-z0-9_]+(?:-+[a-z0-9_]+)*/g)?.join('-') ?? '')
    .filter((label) => label !== '')
    .map((label) => label.slice(0, labelLengthMax).replace(/-+$/, ''))
    .join('.')
