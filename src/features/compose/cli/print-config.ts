/** Runs `config`, whose output another tool can start. */

import { writeFile } from 'node:fs/promises'
import { CommandError, wrapWriteErrors } from '../../../cli/session.ts'
import {
  fillInLinks,
  placeholderLink,
  printedLinksMax,
  printedLinksOf,
} from '../core/plan/printed-links.ts'
import { toWords, valuesOf, withoutOptions } from './arguments.ts'
import type { Session } from './session.ts'

export async function printConfig(session: Session): Promise<void> {
  const { plan, compose } = session.found
  const { named, selected, options } = session.selection
  const links = printedLinksOf(plan)
  if (links.length * selected.length > printedLinksMax)
    throw new CommandError(
      'compose-refused',
      `Compose could not read ${selected.length} services with ${links.length} links each: name only the services of this host`,
    )
  const isHashed = valuesOf(options, 'hash').length > 0
  await session.writeOverride(isHashed ? links : [placeholderLink])
  if (isHashed) return session.runCompose('config', ...toWords(options), '--', ...named)
  const call = session.call('config', ...toWords(withoutOptions(options, 'output')), '--', ...named)
  const text = fillInLinks(await compose.capture(call, 'shown'), links)
  const path = valuesOf(options, 'output').at(-1)
  if (path) return wrapWriteErrors(path, () => writeFile(path, text))
  await new Promise((resolve) => process.stdout.write(text, resolve))
}
