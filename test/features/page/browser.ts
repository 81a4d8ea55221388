/** Drives Debian's Chromium with Playwright, and records page errors and accessibility violations. */

import { accessSync, constants } from 'node:fs'
import { delimiter, join } from 'node:path'
import { type Browser, chromium, type Page } from 'playwright-core'
import { path } from '../../../setup/machine.ts'

export const launchBrowser = (): Promise<Browser> =>
  chromium.launch({
    executablePath: findExecutable('chromium'),
    // Disable Chromium's sandbox, which refuses to run as root. This is acceptable because the browser only visits
    // this machine.
    args: ['--no-sandbox', '--disable-background-networking', '--disable-component-update'],
  })

function findExecutable(name: string): string {
  const found = path.split(delimiter).find((directory) => {
    try {
      accessSync(join(directory, name), constants.X_OK)
      return true
    } catch {
      return false
    }
  })
  if (found === undefined) throw new Error(`${name} is missing: npm run setup`)
  return join(found, name)
}

/** Collects console errors (including CSP violations), exceptions, and requests to any origin other than `origin`. */
export function collectPageErrors(page: Page, origin: string): readonly string[] {
  const faults: string[] = []
  page.on('console', (message) => {
    if (message.type() === 'error') faults.push(`console: ${message.text()}`)
  })
  page.on('pageerror', (error) => faults.push(`thrown: ${error.message}`))
  page.on('request', (request) => {
    if (!request.url().startsWith(`${origin}/`)) faults.push(`requested: ${request.url()}`)
  })
  return faults
}

/** Runs axe and returns the accessibility violations. The page must have `axe.source` as an init script. */
export async function accessibilityViolations(page: Page): Promise<string[]> {
  return (await page.evaluate(
    `axe.run().then(({ violations }) => violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => id + ': ' + html)))`,
  )) as string[]
}
