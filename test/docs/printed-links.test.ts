/** Checks that the links to the manual which starling prints, today and in its releases, lead to the right place. */

import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { projectRoot } from '../project-root.ts'
import { anchorsIn } from './markdown.ts'

/** The guides that releases name in their messages and files, each with the anchors and quoted titles that they use. */
const releasedLinks: Readonly<Record<string, readonly string[]>> = {
  containers: ['#prepare-the-host', '#start-the-agent'],
  docker: ['#compose-across-hosts'],
  encryption: ['#hosts-behind-nat', '#without-the-kernel-module'],
  firewall: ['#dropped-forwarding', '#firewalld', 'Limit forwarding'],
  install: ['#what-the-service-may-do', 'What the service may do'],
  kubernetes: [],
  monitoring: [],
  names: ['#docker', '#what-a-container-is-called'],
  networks: [],
  nomad: [],
  operations: [
    ...['#change-settings', '#change-the-pool', '#sizing', '#upgrade', '#widen-the-pool'],
    ...['Change the pool', 'Move a host to another cluster', 'Upgrade'],
  ],
  policy: ['#before-you-switch-it-on', '#kubernetes', 'Before you switch it on'],
  security: [
    ...['#a-lost-or-stolen-host', '#admission', '#change-the-key'],
    ...['Add a key to an open cluster', 'Change the key'],
  ],
  services: [],
  troubleshooting: ['#a-node-that-does-not-answer', '#addresses', '#kernel-modules'],
  upgrade: ['#forwarding-on-hosts-with-docker'],
}

const read = (path: string): string => readFileSync(join(projectRoot, path), 'utf8')

/** `place` is an anchor, the title of a heading or link, or empty for the page itself. */
function hasPlace(page: string, place: string): boolean {
  if (!existsSync(join(projectRoot, page))) return false
  const text = read(page)
  if (place.startsWith('#')) return anchorsIn(text).has(place.slice(1))
  return place === '' || text.includes(`# ${place}\n`) || text.includes(`[${place}](`)
}

test('the links that releases print still lead somewhere', () => {
  const broken = Object.entries(releasedLinks).flatMap(([guide, places]) =>
    ['', ...places]
      .filter((place) => !hasPlace(`docs/guides/${guide}.md`, place))
      .map((place) => `${guide}.md ${place}`),
  )
  assert.deepEqual(broken, [])
  for (const anchor of ['#copied-identities', '#who-holds-a-prefix'])
    assert.ok(hasPlace('docs/internals/design.md', anchor), anchor)
})

test('the pages and sections that the source and the deployed files name exist', () => {
  const patterns = ['src/**/*.ts', 'deploy/**/*.{conf,hcl,json,yaml,yml}', 'Dockerfile', '*.yml']
  const mentions = globSync(patterns, { cwd: projectRoot }).flatMap((file) => [
    ...read(file).matchAll(/(?:"([^"\n]+)" in )?(docs\/[\w/-]+\.md)/g),
  ])
  assert.ok(mentions.length > 40, `only ${mentions.length} mentions were found`)
  assert.deepEqual(
    mentions.filter(([, title = '', page = '']) => !hasPlace(page, title)).map(([text]) => text),
    [],
  )
})
