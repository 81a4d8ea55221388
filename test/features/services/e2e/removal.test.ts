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

test("the manual's command removes all rules of a stopped agent, which restores them at its start", () =>
  withService('services-rules-only', async (machine) => {
    const command = readCodeBlockFromGuide('docs/reference/firewall.md', 'How long the rules stay')
    const agent = 'starling agent --masquerade --open-forward --admit-anyone'
    await machine.stopDaemon('agent', 'SIGKILL')
    await machine.sh('iptables -P FORWARD DROP')
    await machine.startDaemon('agent', agent)
    await eventually(machine, 'starling status --wait && iptables -S', /STARLING/)
    await assert.rejects(machine.sh(command), /nothing was changed.*stop it first/)
    await assert.rejects(machine.sh(`${command} --delete-settings`), /exit code 2/)
    const kept = 'ip -4 -brief address show starling0; sha256sum /var/lib/starling/* 2>&1 || true'
    await machine.stopDaemon('agent', 'SIGKILL')
    await machine.sh('ip link add starling-x type vxlan dstport 4790 external')
    const before = await machine.sh(kept)

    assert.match(await machine.sh(`${command} --dry-run; nft list tables`), /-services/)
    await machine.sh(command)
    assert.doesNotMatch(await machine.sh('nft list ruleset; ip link show type vxlan'), /starling/i)
    assert.equal(await machine.sh('iptables -S FORWARD'), '-P FORWARD DROP')
    assert.equal(await machine.sh(kept), before)
    assert.match(await machine.sh(command), /has no rules/)
    await machine.startDaemon('agent', agent)
    await eventually(machine, 'starling status --wait && nft list tables', /-services/)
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
      await machine.startDaemon('agent', 'starling agent --admit-anyone')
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
