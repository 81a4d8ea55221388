/** Checks that calls do not arrive. Silence alone does not show that, because a slow machine is silent too. */

import assert from 'node:assert/strict'
import { runInNamespace } from '../../../simulations/lab/iproute.ts'
import type { PeerForServiceTests, RequestSentByTestPeer } from './peer.ts'

/** Calls that must not arrive come from these ports. They lie below those that the kernel hands out. */
const sourcePorts = { first: 20_000, last: 29_999 }
let nextSourcePort = sourcePorts.first

export interface ForbiddenCalls {
  readonly client: PeerForServiceTests
  readonly requests: readonly RequestSentByTestPeer[]
  /** The namespaces that the calls would arrive in. */
  readonly receivers: readonly string[]
  /** Makes admitted calls along the same paths. They cannot overtake the forbidden ones, which were sent earlier. */
  follow(): Promise<unknown>
}

export async function assertShutOut(calls: ForbiddenCalls): Promise<void> {
  const { client, requests, receivers } = calls
  assert.ok(requests.length > 0 && receivers.length > 0)
  const counting = `table inet arrivals; delete table inet arrivals
    table inet arrivals { chain input { type filter hook input priority 500
      meta l4proto { tcp, udp } th sport ${sourcePorts.first}-${sourcePorts.last} counter; }; }`
  await Promise.all(receivers.map((namespace) => runInNamespace(namespace, 'nft', counting)))
  const answers = await Promise.all(
    requests.map(({ to, ...options }) =>
      client.call(to, { ...options, sourcePort: nextSourcePort++, withinMs: 300 }),
    ),
  )
  await calls.follow()
  for (const namespace of receivers) {
    const table = await runInNamespace(namespace, 'nft', 'list table inet arrivals')
    assert.match(table, /counter packets 0 /, `a forbidden call has arrived in ${namespace}`)
  }
  assert.deepEqual(new Set(answers), new Set(['silent']))
}
