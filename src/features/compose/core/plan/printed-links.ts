/**
 * Gives the members of a printed file their links. All get the same list, which Compose would take long to read and
 * print for each of them. So Compose prints a placeholder, and the list takes its place.
 */

import { linkToTheResolver, namesForTheResolver } from './links.ts'
import type { Plan } from './networks.ts'
import { toYaml } from './override.ts'

export const placeholderLink = linkToTheResolver('placeholder')

/** For all services together. Compose refuses a file whose references stand for many more items. */
export const printedLinksMax = 400_000

export const printedLinksOf = (plan: Plan): string[] =>
  namesForTheResolver(plan, plan.members).map(linkToTheResolver)

/** In YAML, the first service has the list, and the others refer to it. */
export function fillInLinks(printed: string, links: readonly string[]): string {
  const items = links.map(toYaml)
  const asJson = items.join(', ')
  let isFirst = true
  return printed
    .replaceAll(`"${placeholderLink}"`, () => asJson)
    .replace(new RegExp(`\\n( +- )${placeholderLink}$`, 'gm'), (_, dash: string) => {
      if (!isFirst) return ' *starling-links'
      isFirst = false
      return [' &starling-links', ...items.map((item) => dash + item)].join('\n')
    })
}
