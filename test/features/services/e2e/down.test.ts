/** Takes a host down that holds a LAN address. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLab } from '../../../e2e/lab.ts'
import { eventually, Machine } from '../../../runtimes/machine.ts'

const call = `CNI_CONTAINERID=c CNI_IFNAME=eth0 CNI_NETNS=/run/netns/c CNI_PATH=/opt/cni/bin:/usr/lib/cni \\
  CNI_ARGS='IgnoreUnknown=1;NOMAD_JOB_ID=shop;NOMAD_GROUP_NAME=web;starling.lan=10.0.1.200:80' /usr/lib/cni/bridge \\
  <<< '{"cniVersion": "1.0.0", "name": "starling", "bridge": "starling0", "ipam": {"type": "starling-ipam"}}'`

test('down removes the address and all rules, although the agent was killed while it held that', () =>
  withLab('services-down', async (lab) => {
    const machine = await Machine.on(await lab.addHost())
    try {
      await machine.installStarling()
      await machine.start('agent', 'starling agent')
      await eventually(machine, 'starling status --wait')
      await machine.sh(
        `starling cni install --bin-dir /opt/cni/bin; ip netns add c; CNI_COMMAND=ADD ${call}`,
      )
      await eventually(machine, 'starling services', /held by h1/)
      await machine.stop('agent', 'SIGKILL')
      await machine.sh(`CNI_COMMAND=DEL ${call}`)
      const state = 'ip address; ip route; nft list tables'
      assert.match(await machine.sh(state), /10\.0\.1\.200/)
      await machine.sh('starling down')
      assert.doesNotMatch(await machine.sh(state), /10\.0\.1\.200|172\.31|table/)
    } finally {
      await machine.powerOff()
    }
  }))
