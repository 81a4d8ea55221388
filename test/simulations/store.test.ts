/** Runs the conformance suite of the directory store on the simulator's store, which loses unsynced writes. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { FakeStore } from '../../simulations/sim/store.ts'
import type { Store } from '../../src/ports/store.ts'
import { makeOwnNodeState, testStoreConformance } from '../conformance/store.ts'

testStoreConformance('simulated', async () => {
  const store = new FakeStore({ scheduleSync: setImmediate })
  return {
    store: portOf(store),
    crashAndReopen: async () => {
      store.crash()
      return portOf(store)
    },
    close: async () => store.crash(),
  }
})

describe('the simulated store', () => {
  it('loses an unsynced write when the process ends', () => {
    const synced: (() => void)[] = []
    const store = new FakeStore({ scheduleSync: (action) => synced.push(action) })
    const isNever = () => assert.fail('a process that has ended heard of it')
    store.persistOwn(makeOwnNodeState(1)).then(isNever, isNever)
    store.crash()
    for (const action of synced) action()
    assert.equal(store.load().own.incarnation, 0)
  })

  it('fails while it is full, and answers nothing while it hangs', () => {
    const synced: (() => void)[] = []
    const answers: string[] = []
    const store = new FakeStore({ scheduleSync: (action) => synced.push(action) })
    const write = (incarnation: number) => {
      store.persistOwn(makeOwnNodeState(incarnation)).then(
        () => answers.push(`wrote ${incarnation}`),
        (error) => answers.push(String(error)),
      )
      for (const action of synced.splice(0)) action()
    }
    store.state = 'full'
    write(1)
    store.state = 'hung'
    write(2)
    assert.deepEqual([answers, store.load().own.incarnation], [['Error: ENOSPC'], 0])
    store.state = 'well'
    write(3)
    assert.deepEqual(answers, ['Error: ENOSPC', 'wrote 2', 'wrote 3'])
  })
})

/** After a crash, pending writes have no answer. Here they get a late one, so that the suite can await it. */
function portOf(store: FakeStore): Store {
  return {
    load: async () => store.load(),
    persistOwnState: (own) => Promise.race([store.persistOwn(own), twoTurns()]),
    persistKnownEntries: (known) => Promise.race([store.persistKnown(known), twoTurns()]),
    persistLists: (lists) => Promise.race([store.persistLists(lists), twoTurns()]),
  }
}

/** All writes planned earlier are on the disk by then. */
const twoTurns = (): Promise<void> =>
  new Promise((resolve) => setImmediate(() => setImmediate(resolve)))
