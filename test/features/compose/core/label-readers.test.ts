/** Tests what `starling compose` does for Traefik and Prometheus. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parse } from 'yaml'
import { unseenLabelWarnings } from '../../../../src/features/compose/core/plan/label-readers.ts'
import { formatOverride } from '../../../../src/features/compose/core/plan/override.ts'
import type { Service } from '../../../../src/features/compose/core/plan/project.ts'
import { planOf } from './plans.ts'

const on = (...keys: readonly string[]) => Object.fromEntries(keys.map((key) => [key, null]))
const labels = { 'traefik.enable': 'true' }
const naming = (network: string) => ({ ...labels, 'traefik.docker.network': network })
const mounting = (source: string) => [{ type: 'bind', source, target: '/x' }]
const traefik: Service = {
  image: 'docker.io/traefik:v3',
  volumes: mounting('/var/run/docker.sock'),
}

const networkCases: readonly [string, Record<string, Service>, string | undefined][] = [
  ['its only other network', { web: { labels, networks: on('default', 'proxy') } }, 'proxy'],
  ['its only network', { web: { labels, networks: on('named') } }, 'named'],
  [
    'no network that only the file knows',
    { web: { labels, networks: on('default', 'named') } },
    undefined,
  ],
  [
    'nothing for a Traefik on the host',
    { traefik: { ...traefik, networks: {} }, web: { labels, networks: on('default', 'proxy') } },
    undefined,
  ],
  ['nothing without labels', { web: { networks: on('proxy') } }, undefined],
  ['nothing on one network', { web: { labels } }, undefined],
  [
    'nothing where the file had a choice',
    { web: { labels, networks: on('proxy', 'data') } },
    undefined,
  ],
  ['nor if one of those is gone', { web: { labels, networks: on('absent', 'data') } }, undefined],
  [
    "nothing over the file's own label",
    { web: { labels: naming('data'), networks: on('proxy', 'data') } },
    undefined,
  ],
  [
    'ours for a network that it replaces',
    { web: { labels: naming('shop_default'), networks: on('default', 'data') } },
    'starling',
  ],
  [
    "ours for the file's own Traefik",
    { traefik, web: { labels, networks: on('default', 'data') } },
    'starling',
  ],
  [
    'the network that it shares with that Traefik',
    {
      traefik: { ...traefik, networks: on('proxy') },
      web: { labels, networks: on('proxy', 'data') },
    },
    'proxy',
  ],
]
for (const [what, services, expected] of networkCases)
  test(`a member's traefik.docker.network names ${what}`, () => {
    const external = ['proxy', 'data', 'absent'].map((name) => [name, { name, external: true }])
    const dockerNetworks = new Map(['proxy', 'data'].map((name) => [name, { name }]))
    const plan = planOf(
      services,
      { ...Object.fromEntries(external), named: { name: 'named' } },
      { dockerNetworks },
    )
    const override = parse(formatOverride(plan, { here: [], links: [] }), { logLevel: 'silent' })
    assert.equal(override.services.web.labels['traefik.docker.network'], expected)
  })

test("up warns once if a proxy with Docker's socket misses the labels of another host", () => {
  const warned = (proxy: Service, here: string[], labelledElsewhere: string[] = [], more = {}) => {
    const { project } = planOf({ proxy, web: { image: 'traefik/whoami', labels }, ...more })
    const elsewhere = ['proxy', 'web'].filter((name) => !here.includes(name))
    return unseenLabelWarnings(
      project,
      { here, elsewhere },
      { labelReadersElsewhere: labelledElsewhere, sharedPrefixes: [] },
    ).length
  }
  const both = ['proxy', 'web']
  assert.deepEqual(
    [warned(traefik, ['proxy']), warned(traefik, ['web']), warned(traefik, both)],
    [1, 1, 0],
  )
  assert.deepEqual(
    [warned(traefik, both, ['traefik']), warned(traefik, both, ['prometheus'])],
    [1, 0],
  )
  assert.equal(warned({ ...traefik, image: 'containrrr/watchtower' }, ['proxy']), 0)
  assert.equal(warned({ ...traefik, volumes: [] }, ['proxy']), 0)
  const guard = { guard: { ...traefik, image: 'docker-socket-proxy' } }
  assert.equal(warned({ ...traefik, volumes: [] }, ['proxy'], [], guard), 1)
  assert.equal(
    warned({ ...traefik, volumes: mounting('/run/starling/shared/labels') }, ['proxy'], [], guard),
    0,
  )
})

test('its advice keeps the prefixes that are shared, and a place for secrets', () => {
  const { project } = planOf({ prometheus: { volumes: traefik.volumes ?? [], secrets: [{}] } })
  const cluster = { labelReadersElsewhere: ['prometheus'], sharedPrefixes: ['traefik'] }
  const warnings = unseenLabelWarnings(project, { here: ['prometheus'], elsewhere: [] }, cluster)
  assert.match(warnings.join(), /shareLabels=traefik,prometheus on .*:\/labels:ro/)
})
