/** Tests what an agent says about the versions of its peers. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isUnsupportedVersion } from '../../../src/core/records/previous-release.ts'
import { testNode } from '../fixtures.ts'
import { TestCluster } from './harness.ts'

test('versions before 0.5.0 are unsupported, and later or unknown ones are not', () => {
  const versions = ['0.1.0', '0.4.9', '0.5.0', '0.10.0', '1.0.0', '10.2.0', 'unknown', '']
  assert.deepEqual(versions.filter(isUnsupportedVersion), ['0.1.0', '0.4.9'])
})

test('one problem names the peers with an unsupported version, until they are upgraded', () => {
  const cluster = new TestCluster()
  const [own, ...peers] = ['0.6.0', '0.2.0', '0.4.0', '0.5.0'].map((software, at) =>
    cluster.startHost(testNode(at + 1), { software, hasSeeds: at > 0 }),
  )
  const problemsAfterConnecting = () => {
    cluster.connectAll()
    cluster.advance(10_000)
    return own?.problems('version-unsupported')
  }
  assert.deepEqual(problemsAfterConnecting(), [
    { code: 'version-unsupported', nodes: ['node-2', 'node-3'] },
  ])
  for (const peer of peers) peer.restart({ software: '0.6.0' })
  assert.deepEqual(problemsAfterConnecting(), [])
})
