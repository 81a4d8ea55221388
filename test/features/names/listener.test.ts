/** Tests queries over TCP. */

import assert from 'node:assert/strict'
import type { Socket } from 'node:dgram'
import { subscribe } from 'node:diagnostics_channel'
import { connect } from 'node:net'
import { it } from 'node:test'
import { frameForTcp, readTcpMessages } from '../../../src/features/names/message.ts'
import { listenForDns } from '../../../src/features/names/resolver/listener.ts'
import { findFreePort } from '../../adapters/free-port.ts'

it('a slow query does not hold up the next, and is answered after the client has closed its side', async (t) => {
  const host = '127.0.53.100'
  const port = await findFreePort()
  const slow = Promise.withResolvers<Buffer>()
  // The product never closes a listener.
  subscribe('udp.socket', (made) => t.after(() => void (made as { socket: Socket }).socket.close()))
  await listenForDns(
    { family: 4, udp: { address: host, port }, tcp: { host, port, signal: t.signal } },
    {
      isClientAllowed: () => true,
      respond: (query) => (`${query}` === 'slow' ? slow.promise : query),
    },
  )
  const queries = ['slow', 'quick'].map((text) => frameForTcp(Buffer.from(text)))
  const responses: string[] = []
  for await (const response of readTcpMessages(connect(port, host).end(Buffer.concat(queries)))) {
    responses.push(`${response}`)
    slow.resolve(Buffer.from('late'))
  }
  assert.deepEqual(responses, ['quick', 'late'])
})
