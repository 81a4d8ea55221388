/** Removes network policy from a host whose agent is dead, and whose bridge stays. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { eventually, IsolatedMachine } from '../../../runtimes/machine.ts'

const state = 'nft list tables; ip -d link show type bridge'

const rulesOnly = readCodeBlockFromGuide('docs/reference/firewall.md', 'How long the rules stay')

for (const [name, bridge, removal] of [
  ["the manual's command", 'starling0', rulesOnly],
  // With its state, down would start the agent again and leave the removal to it.
  ['down', 'operator0', 'rm -r /var/lib/starling; starling down --bridge operator0'],
] as const) {
  test(`no table or flag is left after ${name}`, () =>
    withLab('removal', async (lab) => {
      const machine = await IsolatedMachine.bootOn(await lab.addHost())
      try {
        await machine.installStarling()
        await machine.startDaemon(
          'agent',
          `starling agent --admit-anyone --isolate projects --bridge ${bridge}`,
        )
        await eventually(machine, 'starling status --wait')
        assert.match(await machine.sh(state), /bridge starling-policy.*nf_call_iptables 1/s)
        await machine.stopDaemon('agent', 'SIGKILL')
        await machine.sh(removal)
        const left = await machine.sh(state)
        assert.doesNotMatch(left, /-policy/)
        assert.match(left, /nf_call_iptables 0 nf_call_ip6tables 0/)
      } finally {
        await machine.powerOff()
      }
    }))
}
