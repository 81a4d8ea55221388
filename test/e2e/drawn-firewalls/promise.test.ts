/**
 * Sends real packets through drawn firewalls, without starling's rules and with them.
 *
 * `RULESETS=1000` draws more. To repeat one that has failed, add `ONLY=` and its number.
 */

import { test } from 'node:test'
import { randomSeed } from '../../seed.ts'
import { checkRuleset } from './check-ruleset.ts'
import { HostFirewall, rerunOffline } from './host-firewall.ts'
import { Network } from './network.ts'
import { drawRulesets } from './rulesets.ts'

const count = Number(process.env.RULESETS || 20)
const only = process.env.ONLY?.split(',').map(Number)

if (await rerunOffline(import.meta.url))
  test('starling opens only what the cluster needs', async (t) => {
    await using network = new Network()
    await using host = new HostFirewall()
    await network.start()
    await host.start()
    for (const [number, ruleset] of drawRulesets(count).entries()) {
      if (only && !only.includes(number)) continue
      await t.test(`ruleset ${number} of SEED=${randomSeed}, for ${ruleset.firewall}`, () =>
        checkRuleset(ruleset, host, network).catch((thrown) => {
          throw new Error(
            JSON.stringify(ruleset, (_, value) => value || undefined),
            { cause: thrown },
          )
        }),
      )
    }
  })
