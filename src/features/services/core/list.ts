/**
 * The list of a node's services, with one line per service and one per container:
 *
 *     web/shop @172.31.200.7,1798500000
 *     web/shop,172.16.8.2 #shop-web-1 +172.16.8.2
 *
 * The first line gives the service's address, and when it was claimed. The second gives a container's name and address.
 * Agents before 0.3.0 put the containers' fields on the service's line.
 */

import type {
  ContainerListDefinition,
  ListAsSingleString,
} from '../../../core/lists/list-definition.ts'
import {
  firstLinesWithinByteLimit,
  keyOfLine,
  splitPageIntoLines,
} from '../../../core/lists/pages.ts'

const bytesMax = 12_288

/**
 * Defines the list in which a node publishes its services. A node starts to publish it once it has seen any service in
 * the cluster.
 */
export const servicesListDefinition: ContainerListDefinition = {
  name: 'services',
  bytesMax,
  toLegacyString: encodeLegacyList,
  fromLegacyString: decodeLegacyList,
}

/** Extracts the service id from a key. For example, `web/shop,172.16.8.2` gives `web/shop`. */
export const parseServiceIdFromKey = (key: string): string => key.split(',', 1)[0] ?? ''

interface ServiceLines {
  readonly line: string
  /** The encoded fields of each of the service's containers, without the key that identifies the container. */
  readonly containers: readonly string[]
}

/**
 * Encodes this node's list of services as the size-limited string that older agents read. If the list does not fit,
 * every service is capped at the same number of containers, so that a large service cannot crowd out the rest.
 */
function encodeLegacyList(lines: readonly string[]): ListAsSingleString {
  const byService = Map.groupBy(lines, (line) => parseServiceIdFromKey(keyOfLine(line)))
  const all = [...byService].map(([name, own]): ServiceLines => {
    const containers = own.flatMap((line) =>
      keyOfLine(line) === name ? [] : line.slice(keyOfLine(line).length + 1),
    )
    return {
      line: own.find((line) => keyOfLine(line) === name) ?? name,
      // Put ready containers first, because the list may be truncated and a container that is cut from it loses its
      // connections. The sort is stable, so older containers stay ahead of newer ones within each group.
      containers: containers.sort((a, b) => Number(isReady(b)) - Number(isReady(a))),
    }
  })
  const serving = all.filter(({ containers }) => containers.length > 0)
  const idle = all.filter(({ containers }) => containers.length === 0)
  const ordered = [...serving, ...idle.reverse()]
  const count = maxContainersThatFit(serving)
  const fitting = firstLinesWithinByteLimit(
    ordered.map((service) => formatLegacyLine(service, count)),
    bytesMax,
  )
  const isTruncated = ({ containers }: ServiceLines, at: number) =>
    containers.length > (at < fitting.length ? count : 0)
  return { text: fitting.join('\n'), omittedCount: serving.filter(isTruncated).length }
}

const isReady = (container: string): boolean => / \+[^ ,]+( |$)/.test(container)

const formatLegacyLine = ({ line, containers }: ServiceLines, count: number): string =>
  [line, ...containers.slice(0, count)].join(' ')

function maxContainersThatFit(services: readonly ServiceLines[]): number {
  const fits = (count: number) =>
    services.reduce((sum, each) => sum + formatLegacyLine(each, count).length + 1, -1) <= bytesMax
  let low = 1
  let high = Math.max(1, ...services.map(({ containers }) => containers.length))
  if (fits(high)) return high
  while (high - low > 1) {
    const middle = (low + high) >> 1
    if (fits(middle)) low = middle
    else high = middle
  }
  return low
}

/**
 * Converts an older agent's service list, which is a single string, into lines of the current format. If a service
 * appears twice, its first line is used.
 */
function decodeLegacyList(text: string): string[] {
  const byService = Map.groupBy(splitPageIntoLines(text), keyOfLine)
  return [...byService].flatMap(([service, [line = '']]) => {
    if (parseServiceIdFromKey(service) !== service) return []
    const others: string[] = []
    const containers: string[][] = []
    for (const word of line.split(' ').slice(1)) {
      if (word.startsWith('#')) containers.push([word])
      else if (word.startsWith('+')) containers.at(-1)?.push(word)
      else others.push(word)
    }
    const keyFor = ([, first = '']: readonly string[]) =>
      `${service},${parseServiceIdFromKey(first.slice(1))}`
    return [
      [service, ...others].join(' '),
      ...containers.map((words) => [keyFor(words), ...words].join(' ')),
    ]
  })
}
