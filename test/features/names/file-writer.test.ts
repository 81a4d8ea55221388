/** Tests that the resolver's files follow the cluster, and outlast a restart of the agent. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toDnsNames } from '../../../src/core/addresses/dns-names.ts'
import { createStateMachine } from '../../../src/features/names/core/names.ts'
import { dnsRedirectTable } from '../../../src/features/names/core/table.ts'
import { makeLeaseRequest } from '../../core/addresses/allocator-fixture.ts'
import { TestCluster } from '../../core/agent/harness.ts'
import {
  makeClaim,
  makeListHeader,
  makeRecord,
  makeTombstone,
  testNode,
} from '../../core/fixtures.ts'
import { fc } from '../../seed.ts'
import { FilesInMemory } from './files-in-memory.ts'

function start() {
  const cluster = new TestCluster()
  const options = { stateMachines: [createStateMachine], featureTables: [dnsRedirectTable] }
  const host = cluster.startHost(testNode(1), options)
  cluster.advance(5_000)
  const lists = new Map<number, string>()
  let seqno = 0
  const publish = (number: number, subnet: number, names: string | undefined) => {
    seqno += 1
    const node = testNode(number)
    const list = names ? `172.${subnet}.0.2 ${names}` : ''
    const record = makeRecord(node, {
      claims: [makeClaim(`172.${subnet}.0.0/22`)],
      lists: [makeListHeader('names', list, lists.get(number))],
      version: { incarnation: seqno, seqno },
    })
    lists.set(number, names === undefined ? '' : list)
    host.receive(node.signer(names === undefined ? makeTombstone(record) : record))
    cluster.advance(200)
  }
  return { cluster, host, publish, files: new FilesInMemory(host) }
}

test("the agent's announcements alone keep the files equal to fresh ones", () => {
  const step = fc.record({
    node: fc.integer({ min: 1, max: 4 }),
    subnet: fc.constantFrom(20, 21, 22),
    names: fc.constantFrom('db', 'web db', '', undefined),
  })
  fc.assert(
    fc.property(fc.array(step, { maxLength: 12 }), (steps) => {
      const { cluster, host, publish, files } = start()
      files.update()
      let seen = host.effectsOfType('feature').length
      for (const [at, { node, subnet, names }] of steps.entries()) {
        const request = {
          ...makeLeaseRequest(`c${at}`, {}),
          naming: toDnsNames([`${names}`], 'shop'),
        }
        if (node > 1) publish(node, subnet, names)
        else host.command({ type: 'allocate', request })
        cluster.settle()
        const effects = host.effectsOfType('feature')
        for (const { effect } of effects.slice(seen))
          if (effect.type === 'names-changed') files.update(effect.node)
        seen = effects.length
        const fresh = new FilesInMemory(host)
        fresh.update()
        assert.deepEqual(files.files, fresh.files)
      }
    }),
    { numRuns: 30 },
  )
})

test("a restarted agent leaves the other hosts' files alone until it has caught up", () => {
  const { cluster, host, publish, files } = start()
  publish(2, 20, 'db')
  cluster.advance(60_000)
  files.update()
  const file = `host-${testNode(2).id}`
  const newer = '172.20.0.3 db\n'
  files.files.set(file, newer).set(`host-${testNode(3).id}`, '172.21.0.2 gone\n')
  host.restart()
  cluster.settle()
  const sources = host.agent.view().nameSources ?? assert.fail()
  Object.defineProperty(sources, 'isInSync', { value: false, configurable: true })
  files.restartWriter()
  files.update()
  assert.equal(files.files.get(file), newer)
  assert.equal(files.directory.self?.isJoining, false)
  Reflect.deleteProperty(sources, 'isInSync')
  files.update()
  assert.match(files.files.get(file) ?? '', / db$/m)
  assert.notEqual(files.files.get(file), newer)
  assert.ok(!files.files.has(`host-${testNode(3).id}`))
})
