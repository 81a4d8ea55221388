/**
 * Sends real packets through drawn firewalls after each of the events that a host goes through.
 *
 * `SEQUENCES=200` draws more. To repeat one that has failed, add `ONLY=` and its number.
 */

import { test } from 'node:test'
import { randomSeed } from '../../seed.ts'
import { checkSequence } from './check-sequence.ts'
import { HostFirewall, rerunOffline } from './host-firewall.ts'
import { Network } from './network.ts'
import { drawSequences } from './sequences.ts'

const count = Number(process.env.SEQUENCES || 16)
const only = process.env.ONLY?.split(',').map(Number)

if (await rerunOffline(import.meta.url))
  test('what is closed without starling stays closed with it', async (t) => {
    await using network = new Network()
    await using host = new HostFirewall()
    await network.start()
    await host.start()
    for (const [number, sequence] of drawSequences(count).entries()) {
      if (only && !only.includes(number)) continue
      await t.test(
        `sequence ${number} of SEED=${randomSeed}, for ${sequence.ruleset.firewall}`,
        () =>
          checkSequence(sequence, host, network).catch((thrown) => {
            throw new Error(
              JSON.stringify(sequence, (_, value) => value || undefined),
              { cause: thrown },
            )
          }),
      )
    }
  })
