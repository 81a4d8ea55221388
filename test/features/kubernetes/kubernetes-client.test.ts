/** Tests the time limits of requests. They are the sockets' own, so this takes 15 s of real time. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import { type AddressInfo, createServer } from 'node:net'
import { it } from 'node:test'
import { KubernetesClient } from '../../../src/features/kubernetes/kubernetes-client.ts'
import { FakeKubernetesApi } from './fake-api.ts'

it('waits for a list longer than for a connection or another answer', async (t) => {
  const api = await FakeKubernetesApi.start(t)
  const held = Promise.withResolvers<ServerResponse>()
  api.responseOverrides.list = held.resolve
  api.responseOverrides.patch = () => {}
  const items: unknown[] = []
  const slow = api.client.list('/api/v1/pods', (item) => items.push(item))
  const response = await held.promise

  // The kernel accepts connections for a frozen server.
  const frozen = createServer((socket) => socket.resume()).listen(0, '127.0.0.1')
  t.after(() => frozen.close())
  await once(frozen, 'listening')
  const port = `${(frozen.address() as AddressInfo).port}`
  const other = new KubernetesClient(t.signal, {
    host: '127.0.0.1',
    port,
    serviceAccountDir: api.serviceAccountDirectory,
  })
  await Promise.all(
    [other.list('/api/v1/pods', () => {}), api.client.patch('/api/v1/nodes/a', {})].map((each) =>
      assert.rejects(each, /127\.0\.0\.1 does not answer/),
    ),
  )

  response.end(JSON.stringify({ metadata: { resourceVersion: '7' }, items: [{}] }))
  assert.deepEqual([await slow, items], [{ resourceVersion: '7' }, [{}]])
})
