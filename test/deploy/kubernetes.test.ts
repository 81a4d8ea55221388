/** Checks what a run of the Kubernetes manifest in test/runtimes would not show. */

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { before, describe, it } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import type { DaemonSet } from 'kubernetes-types/apps/v1.js'
import type { ConfigMap, Container, PodSpec } from 'kubernetes-types/core/v1.js'
import { parseAllDocuments } from 'yaml'
import { manifestOf } from '../../packaging/manifest.ts'
import { checkMemoryLimit } from '../../src/adapters/host/memory.ts'
import { environmentVariableOf } from '../../src/config/names.ts'
import { settingsSchema } from '../all-features.ts'

const project = join(import.meta.dirname, '../..')
const path = join(project, 'deploy/kubernetes/starling.yaml')

let configMap: ConfigMap
let daemonSet: DaemonSet
let agentSpec: PodSpec
let agentContainer: Container

before(async () => {
  const objects = parseAllDocuments(await readFile(path, 'utf8')).map((each) => {
    assert.deepEqual([...each.errors, ...each.warnings], [])
    return each.toJS() as { kind: string }
  })
  const of = (kind: string) => objects.find((each) => each.kind === kind) ?? assert.fail(kind)
  configMap = of('ConfigMap') as ConfigMap
  daemonSet = of('DaemonSet') as DaemonSet
  agentSpec = daemonSet.spec?.template.spec ?? assert.fail()
  agentContainer = agentSpec.containers[0] ?? assert.fail()
})

describe('the Kubernetes manifest', () => {
  it('needs no DNS, and stays on a node whatever else is wrong there', () => {
    assert.deepEqual([agentSpec.enableServiceLinks, agentSpec.dnsPolicy], [false, 'Default'])
    assert.equal(agentSpec.priorityClassName, 'system-node-critical')
    for (const effect of ['NoSchedule', 'NoExecute']) {
      const toleration = { operator: 'Exists', effect }
      assert.ok(
        agentSpec.tolerations?.some((each) => isDeepStrictEqual(each, toleration)),
        effect,
      )
    }
  })

  it('names existing settings, enough memory, and this version', async () => {
    const variables = settingsSchema.keys.map(environmentVariableOf)
    const named = [
      ...Object.keys(configMap.data ?? {}),
      ...(agentContainer.env ?? []).map(({ name }) => name),
    ]
    assert.deepEqual(
      named.filter((name) => !variables.includes(name)),
      ['NODE_IP'],
    )
    const { memory = '' } = agentContainer.resources?.limits ?? {}
    assert.equal(checkMemoryLimit(Number.parseInt(memory, 10) * 2 ** 20), undefined)
    const { version } = await manifestOf(project)
    for (const { image } of [agentContainer, ...(agentSpec.initContainers ?? [])])
      assert.equal(image, `starling:${version}`)
  })
})
