/** Tests whose labels a container has once its image is deleted, and the agent has no record of it. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { InspectedContainer } from '../../../src/features/docker/docker-client.ts'
import { workloadLabelsOf } from '../../../src/features/docker/workload.ts'

const mac = '02:00:00:00:00:07'
const label = ['starling.networks', JSON.stringify({ networks: [], macAddress: mac })] as const

function labelsWith(aliases: readonly string[]): ReturnType<typeof workloadLabelsOf> {
  const endpoints = [{ network: 'id', networkName: 'starling', addresses: [], mac, aliases }]
  const labels = new Map([label, ['com.docker.compose.project', 'shop']])
  const container: Pick<InspectedContainer, 'name' | 'labels' | 'endpoints'> = {
    name: 'store',
    labels,
    endpoints,
  }
  return workloadLabelsOf(container as InspectedContainer, undefined)
}

test('a container that starling compose has created keeps its networks', () => {
  assert.deepEqual(labelsWith(['db.0a1b2c3d.here.starling.internal']), {
    project: 'shop',
    labels: [label],
  })
})

test("an image gains nothing by knowing the container's MAC address", () => {
  assert.deepEqual(labelsWith([]), { imageLabels: [label] })
})
