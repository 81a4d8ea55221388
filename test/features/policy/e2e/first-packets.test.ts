/** Attaches a container in Docker's order: the lease first, then the port. The agent is frozen meanwhile, so it never sees the port. */

import assert from 'node:assert/strict'
import { request } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { test } from 'node:test'
import { ConnectivityTester } from '../../../../simulations/lab/connectivity-tester.ts'
import { addNamespace } from '../../../../simulations/lab/iproute.ts'
import { fetchOwnSubnets, runShellCommand, waitUntilReady, withLab } from '../../../e2e/lab.ts'
import { dualStackPoolFlags } from '../../../e2e/pair.ts'
import { assertOpenPorts, CniRuntimeForPolicyTests, testedPorts } from './containers.ts'

const mac = '02:42:00:00:00:07'

function requestAddress(socketPath: string, PoolID: string): Promise<string> {
  const body = { PoolID, Options: { 'com.docker.network.endpoint.macaddress': mac } }
  return new Promise<unknown>((resolve, reject) => {
    request(
      { socketPath, method: 'POST', path: '/IpamDriver.RequestAddress', agent: false },
      (answer) => resolve(json(answer)),
    )
      .on('error', reject)
      .end(JSON.stringify(body))
  }).then((answer) => (answer as { Address: string }).Address)
}

test("Docker's container calls out before the agent has found its port, and nobody calls it", () =>
  withLab('first', async (lab) => {
    const h1 = await lab.addHost()
    const h2 = await lab.addHost()
    const plugin = join(h1.directory, 'plugin.sock')
    const options = ['--seed', h1.address, ...dualStackPoolFlags, '--isolate', 'projects']
    await h1.startAgent([...options, '--docker-plugin', plugin, '--docker-socket', 'none'])
    await h2.startAgent(options)
    await waitUntilReady([h1, h2])
    const near = await CniRuntimeForPolicyTests.installOn(h1)
    const far = await CniRuntimeForPolicyTests.installOn(h2)
    const free = await near.run('free')
    const db = await near.run('db.shop')
    const remote = await far.run('remote')
    await ConnectivityTester.start(h1.namespace, testedPorts)
    const subnets = await fetchOwnSubnets(h1)
    const gateways = subnets.map((subnet) => subnet.replace(/0?\/\d+$/, '1'))
    const granted: string[] = []
    for (const subnet of subnets) granted.push(await requestAddress(plugin, subnet))
    const attach = async (name: string, own: string) => {
      const namespace = `${h1.namespace}-${name}`
      await addNamespace(namespace)
      await h1.ip(
        `link add ${name} up master starling0 type veth peer eth0 address ${own} netns ${namespace}`,
      )
      const lines = [
        'set -e; sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up',
        ...granted.map((each) => `ip addr add ${each} dev eth0`),
        ...gateways.map((each) => `ip route add default via ${each}`),
      ]
      await runShellCommand({ namespace }, lines.join('\n'))
      return {
        tester: await ConnectivityTester.start(namespace, testedPorts),
        addresses: granted.map((each) => each.replace(/\/.*/, '')),
      }
    }
    process.kill(h1.agentPid ?? assert.fail(), 'SIGSTOP')
    try {
      const targets = [{ addresses: gateways }, free, remote]
      const thief = await attach('thief', '02:42:00:00:00:08')
      await Promise.all(targets.map((to) => assertOpenPorts(thief, to, 'none')))
      await h1.ip('link delete thief')
      await h1.ip('neigh flush dev starling0')
      const fresh = await attach('fresh', mac)
      await Promise.all([
        ...targets.map((to) => assertOpenPorts(fresh, to, 'all')),
        assertOpenPorts(fresh, db, 'none'),
      ])
      await Promise.all([free, db, remote].map((from) => assertOpenPorts(from, fresh, 'none')))
      assert.deepEqual([fresh.tester.incomingSources, db.tester.incomingSources], [[], []])
    } finally {
      process.kill(h1.agentPid ?? assert.fail(), 'SIGCONT')
    }
  }))
