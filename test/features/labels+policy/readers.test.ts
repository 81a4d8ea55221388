/** Tests that both hosts report a reader which isolation shuts out, and only such a one. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Label } from '../../../src/core/addresses/workload.ts'
import type { DockerContainer } from '../../../src/features/labels/core/readers.ts'
import type { TestHost } from '../../core/agent/harness.ts'
import { describeContainer, sharing, site } from '../labels/core/hosts.ts'
import { hostOptionsWithPolicyFeature, startHostPair } from '../policy/core/hosts.ts'

function startCluster() {
  const [cluster, h1, h2] = startHostPair({
    stateMachines: [
      ...hostOptionsWithPolicyFeature.stateMachines,
      sharing('traefik', 'prometheus'),
    ],
  })
  const readerOn = (host: TestHost, name: string): DockerContainer => ({
    name,
    image: '',
    labels: [],
    mount: 'directory',
    network: 'own',
    addresses: ['172.17.0.2', describeContainer(cluster, host, { name, project: 'edge' })],
  })
  const runWeb = (allowed: string, ...sharedLabels: readonly Label[]) =>
    describeContainer(
      cluster,
      h2,
      site('web', { project: 'shop', labels: [['starling.allow', allowed]], sharedLabels }),
    )
  /** Returns the readers that h1 and h2 report as refused. */
  const refused = (): string[] => {
    cluster.advance(10_000)
    return [h1, h2].map((host) =>
      host
        .problems('labels-reader-refused')
        .flatMap((each) => ('reader' in each ? `${each.containers} refuses ${each.reader}` : []))
        .join(),
    )
  }
  return { h1, h2, readerOn, runWeb, refused }
}

const enable: Label = ['traefik.enable', 'true']
const onBoth = (text: string): string[] => [text, text]

test('a reader is reported until it is admitted, its labels are disabled, or it stops', () => {
  const { h1, readerOn, runWeb, refused } = startCluster()
  h1.push({ type: 'label-users-read', containers: [readerOn(h1, 'proxy')] })
  runWeb('other', enable)
  assert.deepEqual(refused(), onBoth('web refuses proxy'))
  runWeb('proxy:80', enable)
  assert.deepEqual(refused(), onBoth(''))
  runWeb('other', ['traefik.enable', 'False'])
  assert.deepEqual(refused(), onBoth(''))
  runWeb('other', enable)
  assert.deepEqual(refused(), onBoth('web refuses proxy'))
  h1.push({ type: 'label-users-read', containers: [] })
  assert.deepEqual(refused(), onBoth(''))
})

test('Traefik and Prometheus each need only the containers with their own labels', () => {
  const { h1, readerOn, runWeb, refused } = startCluster()
  const readers = ['traefik', 'prometheus'].map((name) => readerOn(h1, name))
  h1.push({ type: 'label-users-read', containers: readers })
  runWeb('traefik', enable)
  assert.deepEqual(refused(), onBoth(''))
  runWeb('traefik', enable, ['prometheus.job', 'web'])
  assert.deepEqual(refused(), onBoth('web refuses prometheus'))
})

test("a reader on its host's network needs that host's address, but not on the same host", () => {
  const { h1, h2, readerOn, runWeb, refused } = startCluster()
  const readers = [{ ...readerOn(h1, 'proxy'), network: 'host', addresses: [] } as const]
  h1.push({ type: 'label-users-read', containers: readers })
  runWeb('other', enable)
  assert.deepEqual(refused(), onBoth(`web refuses ${h1.address.text}`))
  runWeb(h1.address.text, enable)
  assert.deepEqual(refused(), onBoth(''))
  runWeb('other', enable)
  h1.push({ type: 'label-users-read', containers: [] })
  h2.push({ type: 'label-users-read', containers: readers })
  assert.deepEqual(refused(), onBoth(''))
})
