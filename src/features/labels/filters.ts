/** Applies the `filters` of Docker's list of containers, which Prometheus passes on from its configuration. */

import { CodedError } from '../../ports/errors.ts'
import type { ListedContainer } from './core/directory.ts'
import { idOf, labelsOf, network } from './docker-format.ts'

export class FilterError extends CodedError<'usage'> {}

const valuesMax = 32

type Filter = (container: ListedContainer) => boolean

const filterByName: ReadonlyMap<string, (value: string) => Filter> = new Map([
  ['label', labelFilter],
  ['name', nameFilter],
  ['id', (value) => (container) => idOf(container).startsWith(value)],
  ['status', (value) => () => value === 'running'],
  ['health', (value) => (container) => value === (container.health ?? 'none')],
  ['network', (value) => () => value === network.Name || network.Id.startsWith(value)],
  [
    'expose',
    (value) => (each) => each.ports.includes(value.includes('/') ? value : `${value}/tcp`),
  ],
])

/** As in Docker, a container must have all labels, and one value of each other filter. Throws a FilterError. */
export function parseFilters(text: string): Filter {
  const filters = Object.entries(parseObject(text)).map(([name, written]): Filter => {
    const filterFor = filterByName.get(name)
    if (!filterFor)
      throw new FilterError(
        'usage',
        `starling has no filter ${name}: use ${[...filterByName.keys()].join(', ')}`,
      )
    // Clients before API 1.22 send a list, and later ones the keys of an object.
    const values = Array.isArray(written) ? written.map(String) : Object.keys(written ?? {})
    if (values.length > valuesMax)
      throw new FilterError('usage', `the filter ${name} has over ${valuesMax} values: use fewer`)
    const all = values.map(filterFor)
    if (name === 'label' || all.length === 0) return (each) => all.every((one) => one(each))
    return (each) => all.some((one) => one(each))
  })
  return (container) => filters.every((filter) => filter(container))
}

function parseObject(text: string): object {
  try {
    return JSON.parse(text || '{}') ?? {}
  } catch {
    throw new FilterError('usage', 'the filters are not JSON: write {"label":["KEY=VALUE"]}')
  }
}

function labelFilter(text: string): Filter {
  const [key = '', value] = text.split(/=(.*)/s)
  return (container) => {
    const labels = labelsOf(container)
    return Object.hasOwn(labels, key) && (value === undefined || labels[key] === value)
  }
}

/** Docker takes any regular expression, but one that backtracks would stall the agent. */
function nameFilter(text: string): Filter {
  const source = text.replace(/(?<=^|\|)\^?\.\*|\.\*\$?(?=$|\|)/g, '')
  if (!/^[\w.^$|/-]*$/.test(source))
    throw new FilterError(
      'usage',
      `starling's filter name takes only ^, $, | and a .* at either end: filter ${text} by relabelling`,
    )
  const pattern = new RegExp(source)
  return ({ name }) => pattern.test(name) || pattern.test(`/${name}`)
}
