/** Removes a service with a LAN address and an odd name from its host. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { readCodeBlockFromGuide } from '../../../runtimes/guide.ts'
import { eventually, IsolatedMachine } from '../../../runtimes/machine.ts'

const call = `CNI_CONTAINERID=c CNI_IFNAME=eth0 CNI_NETNS=/run/netns/c CNI_PATH=/opt/cni/bin:/usr/lib/cni \\
  CNI_ARGS='IgnoreUnknown=1;NOMAD_JOB_ID=my $(shop);NOMAD_GROUP_NAME=web;starling.lan=10.0.1.200:80' /usr/lib/cni/bridge \\
  <<< '{"cniVersion": "1.0.0", "name": "starling", "bridge": "starling0", "ipam": {"type": "starling-ipam"}}'`

test('the advice to forget a service can be pasted, whatever its name', () =>
  withService('services-forget', async (machine) => {
    await machine.sh(`CNI_COMMAND=DEL ${call}`)
    const status = await eventually(machine, 'starling status --json || true', /--forget/)
    const advice = /starling services .* --forget/.exec(status)?.[0] ?? ''
    assert.equal(await machine.sh(advice), 'forgot web.my $(shop)')
  }))

test("the manual's command removes its tables", () =>
  withService('services-by-hand', async (machine) => {
    await machine.stopDaemon('agent', 'SIGKILL')
    const commands = readCodeBlockFromGuide(
      'docs/reference/firewall.md',
      'How long the rules stay',
    ).split('\n')
    assert.match(await machine.sh('nft list tables'), /-services/)
    await machine.sh(commands.find((line) => line.includes('-services')) ?? '')
    assert.doesNotMatch(await machine.sh('nft list tables'), /-services/)
  }))

test('down removes the address and all rules, although the agent was killed while it held that', () =>
  withService('services-down', async (machine) => {
    await machine.stopDaemon('agent', 'SIGKILL')
    await machine.sh(`CNI_COMMAND=DEL ${call}`)
    const state = 'ip address; ip route; nft list tables'
    assert.match(await machine.sh(state), /10\.0\.1\.200/)
    await machine.sh('starling down')
    assert.doesNotMatch(await machine.sh(state), /10\.0\.1\.200|172\.31|table/)
  }))

function withService(
  name: string,
  use: (machine: IsolatedMachine) => Promise<void>,
): Promise<void> {
  return withLab(name, async (lab) => {
    const machine = await IsolatedMachine.bootOn(await lab.addHost())
    try {
      await machine.installStarling()
      await machine.startDaemon('agent', 'starling agent')
      await eventually(machine, 'starling status --wait')
      await machine.sh(
        `starling cni install --bin-dir /opt/cni/bin; ip netns add c; CNI_COMMAND=ADD ${call}`,
      )
      await eventually(machine, 'starling services', /held by h1/)
      await use(machine)
    } finally {
      await machine.powerOff()
    }
  })
}
