/** Attacks with invalid bytes, streams and connections. */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Connection } from '@libp2p/interface'
import { encodeSyncMessage } from '../../src/wire/codec.ts'
import { pack } from '../../src/wire/packing.ts'
import { badlySignedRecord, nthLastSubnet } from '../insider/record-forger.ts'
import type { AttackerConfig } from './attacker-config.ts'
import { type Attack, createRecordForger } from './attacks-by-record.ts'
import {
  HostileMember,
  ignoreDefence,
  randomKeyPair,
  rpcProtocolIdOf,
  syncProtocolIdOf,
} from './member.ts'
import { listenWithoutReplying, openSockets, sendSlowly } from './sockets.ts'

export const byteLevelAttacks: Readonly<Record<string, Attack>> = {
  'forged-signatures': async (config) => {
    for (let round = 0; round < 20; round += 1) {
      await attackEachVictim(config, async (member, connection) => {
        for (let index = 0; index < 100; index += 1) {
          const envelopes = Array.from({ length: 150 }, (_, at) => [
            badlySignedRecord(createRecordForger(config), randomKeyPair(), index * 150 + at),
            null,
          ])
          await member.send(connection, pack(['delta', envelopes, [], true]))
        }
      })
    }
  },
  'oversized-messages': (config) =>
    attackEachVictim(config, async (member, connection) => {
      await member.publish(randomBytes(3_000_000)).catch(ignoreDefence)
      await member.send(connection, randomBytes(200_000)).catch(ignoreDefence)
      const stream = await member.openSyncStream(connection)
      // Send a length prefix that announces a frame of 2 GiB.
      stream.send(Buffer.from('8080808008', 'hex'))
      for (let index = 0; index < 200; index += 1) {
        if (!stream.send(randomBytes(65_536))) await waitForDrain(stream)
      }
    }),
  'truncated-messages': (config) =>
    attackEachVictim(config, async (member, connection) => {
      const forge = createRecordForger(config)
      const { envelope } = forge.record(member.keys, {
        claims: [forge.claim(nthLastSubnet(0))],
      })
      const message = pack(['delta', [[envelope, null]], [], true])
      for (let length = 1; length < message.length; length += 1) {
        await member.send(connection, message.subarray(0, length))
      }
      for (let length = 1; length < envelope.length; length += 7) {
        await member.publish(envelope.subarray(0, length))
      }
    }),
  'nested-messages': (config) =>
    attackEachVictim(config, async (member, connection) => {
      for (const byte of [0x91, 0x81, 0xdc, 0xdf, 0xc9]) {
        await member.send(connection, Buffer.alloc(60_000, byte))
        await member.publish(Buffer.alloc(16_000, byte)).catch(ignoreDefence)
      }
    }),
  'random-bytes': (config) =>
    attackEachVictim(config, async (member, connection) => {
      for (let index = 0; index < 2_000; index += 1) {
        await member.send(connection, randomBytes(1 + (index % 4_000)))
      }
      const stream = await connection.newStream('/meshsub/1.2.0')
      for (let index = 0; index < 100; index += 1) stream.send(randomBytes(1_000))
    }),
  'many-connections': async (config) => {
    const member = await HostileMember.start(config)
    for (const { address } of config.victims) {
      await member.reach(address)
      await Promise.allSettled(Array.from({ length: 600 }, () => member.connect(address)))
    }
    const crowd = await Promise.all(Array.from({ length: 200 }, () => HostileMember.start(config)))
    await Promise.allSettled(
      crowd.flatMap((one) => config.victims.map(({ address }) => one.connect(address))),
    )
  },
  'idle-sockets': (config) => floodWithSockets(config, 1_500, { again: true }),
  'dribbling-sockets': (config) =>
    floodWithSockets(config, 1_500, { again: true, opened: sendSlowly }),
  'socket-storm': async (config) => {
    for (let round = 0; round < 10; round += 1) {
      await floodWithSockets(config, 300, {
        opened: (socket) => setTimeout(() => socket.destroy(), 100),
      })
    }
  },
  'silent-seed': async ({ port, addresses: [address = ''] }) => {
    await listenWithoutReplying(address, port)
  },
  'unsigned-stranger': async (config) => {
    for (const { address } of config.victims) {
      const stranger = await HostileMember.start({ ...config, token: '' })
      const connection = await stranger.connect(address).catch(() => undefined)
      const records = connection && (await stranger.fetchRecords(connection).catch(() => undefined))
      if (records) throw new Error(`${address} has answered a stranger`)
    }
    // The same steps succeed with a certificate.
    await attackEachVictim(config, async () => undefined)
  },
  'slow-reader': (config) =>
    attackEachVictim(config, async (member, connection) => {
      member.stopReading(connection)
      const buckets = Array.from({ length: 64 }, (_, index) => index)
      const ask = encodeSyncMessage({ type: 'summary', buckets, stamps: [], last: true })
      for (let index = 0; index < 5_000; index += 1) await member.send(connection, ask)
    }),
  'endless-streams': (config) =>
    attackEachVictim(config, async (member, connection) => {
      const streams = await Promise.allSettled([
        ...Array.from({ length: 12 }, () =>
          connection.newStream(rpcProtocolIdOf(config), shortTimeout()),
        ),
        ...Array.from({ length: 4 }, () =>
          connection.newStream(syncProtocolIdOf(config), shortTimeout()),
        ),
      ])
      const open = streams.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []))
      if (open.length === 0) throw new Error('the victim has accepted no stream')
      // Announce a frame of 60,000 bytes, and then trickle its content one byte at a time.
      for (const stream of open) stream.send(Buffer.from('e0d403', 'hex'))
      for (let index = 0; index < 50; index += 1) {
        await sleep(20)
        for (const stream of open) stream.send(Buffer.of(0))
      }
      await member.publish(Buffer.of(1)).catch(ignoreDefence)
    }),
}

/**
 * Connects one hostile node to every victim. Runs `attack` on each connection until `attack` finishes or the victim
 * disconnects.
 */
async function attackEachVictim(
  config: AttackerConfig,
  attack: (member: HostileMember, connection: Connection) => Promise<void>,
): Promise<void> {
  const member = await HostileMember.start(config)
  await Promise.all(
    config.victims.map(async ({ address }) => {
      // The runner fails the case if a victim is never reached. Later rounds may find the attacker banned.
      const connection = await member.reach(address).catch(() => undefined)
      if (connection) await attack(member, connection).catch(ignoreDefence)
    }),
  )
}

async function floodWithSockets(
  config: AttackerConfig,
  count: number,
  options: Parameters<typeof openSockets>[2],
): Promise<void> {
  const [localAddress = ''] = config.addresses
  await Promise.all(
    config.victims.map(({ address }) =>
      openSockets({ host: address, port: config.port, localAddress }, count, options),
    ),
  )
}

const waitForDrain = (stream: { onDrain(options: { signal: AbortSignal }): Promise<void> }) =>
  stream.onDrain(shortTimeout())

/** Returns options with a short timeout, so that the attack does not hang if a victim defends itself by stalling. */
const shortTimeout = () => ({ signal: AbortSignal.timeout(2_000) })
