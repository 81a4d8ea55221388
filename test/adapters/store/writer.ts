/**
 * A child process for the store's tests. It writes to a state directory while the test kills it or makes its disk fail.
 */

import { chmodSync } from 'node:fs'
import { loadOrCreateIdentity } from '../../../src/adapters/store/identity.ts'
import { openStore } from '../../../src/adapters/store/store.ts'
import { StoreError } from '../../../src/adapters/store/store-error.ts'
import type { AsyncResult } from '../../../src/ports/async-result.ts'
import { localNodeKeyPair, makeOwnNodeState } from '../../conformance/store.ts'

const [mode, directory] = process.argv.slice(2)
if (mode === undefined || directory === undefined) throw new Error('writer.ts MODE DIRECTORY')

const seed = () => localNodeKeyPair.seed

/**
 * Stores the node's state in an endless loop, with an increasing incarnation number. Prints each number once it is on
 * disk.
 */
async function writeForever(stateDir: string): Promise<void> {
  const keys = await loadOrCreateIdentity(stateDir, seed)
  const store = await openStore(stateDir, keys.id)
  const first = (await store.load()).own.incarnation
  process.stdout.write('ready\n')
  for (let incarnation = first + 1; ; incarnation += 1) {
    await store.persistOwnState(makeOwnNodeState(incarnation))
    process.stdout.write(`${incarnation}\n`)
  }
}

/** Runs each store operation once and prints its result: `ok`, or the StoreError. */
async function runEachOperation(stateDir: string): Promise<void> {
  const keys = await runAndReport('identity', () => loadOrCreateIdentity(stateDir, seed))
  const store = await openStore(stateDir, keys?.id ?? localNodeKeyPair.id)
  await runAndReport('own', () => store.persistOwnState(makeOwnNodeState(1)))
  const big = Array.from({ length: 400 }, (_, index) => ({
    entry: makeOwnNodeState(index).entry,
    remainMs: 1,
  })).flatMap(({ entry, remainMs }) => (entry ? [{ entry, remainMs }] : []))
  await runAndReport('known', () => store.persistKnownEntries(big))
  await runAndReport('own again', () => store.persistOwnState(makeOwnNodeState(2)))
  const { own } = await store.load()
  process.stdout.write(`loaded ${own.incarnation}\n`)
}

async function runAndReport<T>(step: string, action: () => AsyncResult<T>): Promise<T | undefined> {
  try {
    const value = await action()
    process.stdout.write(`${step}: ok\n`)
    return value
  } catch (thrown) {
    if (!(thrown instanceof StoreError)) throw thrown
    process.stdout.write(`${step}: ${thrown.code}: ${thrown.message}\n`)
    return undefined
  }
}

if (mode === 'loop') await writeForever(directory)
else if (mode === 'once') await runEachOperation(directory)
else if (mode === 'unprivileged') {
  chmodSync(directory, 0o555)
  process.seteuid?.(65_534)
  await runEachOperation(directory)
}
