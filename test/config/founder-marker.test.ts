/** Tests that only the agent of the `up` that has made the key skips its search for peers. */

import assert from 'node:assert/strict'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setFounderMarker, takeFounderMarker } from '../../src/config/founder-marker.ts'

test('the marker counts for one start, and not after an `up` that joins', async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), 'starling-founder-'))
  const socket = join(directory.path, 'agent.sock')
  await setFounderMarker(socket, true)
  assert.equal(await takeFounderMarker(socket), true)
  assert.equal(await takeFounderMarker(socket), false)
  await setFounderMarker(socket, true)
  await setFounderMarker(socket, false)
  assert.equal(await takeFounderMarker(socket), false)
})
