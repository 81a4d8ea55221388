/** Checks that the links to the manual which starling prints lead to the right place. */

import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { projectRoot } from '../project-root.ts'

const read = (path: string): string => readFileSync(join(projectRoot, path), 'utf8')

/** `title` is that of a heading or link, or empty for the page itself. */
function hasTitle(page: string, title: string): boolean {
  if (!existsSync(join(projectRoot, page))) return false
  return title === '' || [`# ${title}\n`, `[${title}](`].some((each) => read(page).includes(each))
}

test('the pages and sections that the source and the deployed files name exist', () => {
  const patterns = ['src/**/*.ts', 'deploy/**/*.{conf,hcl,json,yaml,yml}', 'Dockerfile', '*.yml']
  const mentions = globSync(patterns, { cwd: projectRoot }).flatMap((file) => [
    ...read(file).matchAll(/(?:"([^"\n]+)" in )?(docs\/[\w/-]+\.md)/g),
  ])
  assert.ok(mentions.length > 40, `only ${mentions.length} mentions were found`)
  assert.deepEqual(
    mentions.filter(([, title = '', page = '']) => !hasTitle(page, title)).map(([text]) => text),
    [],
  )
})
