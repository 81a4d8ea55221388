/** Starts the managed plugin without an agent, and switches IPv6 forwarding on as dockerd and other programs do. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { runShellCommand, until, withLab } from '../../../e2e/lab.ts'
import { builtProgram } from '../../../native/programs.ts'
import {
  addNeighbouringHosts,
  addressesBehindHost,
  canPingAddress,
} from '../../../runtimes/neighbouring-hosts.ts'

const relayProgram = builtProgram('starling-relay')

const switchOn = 'sysctl -qw net.ipv6.conf.all.forwarding=1'
const addNetwork = (bridge: string, number: number) =>
  `ip link add ${bridge} up type bridge; ip address add fd00:${number}::1/64 dev ${bridge}; ${switchOn}`
const ours = addNetwork('starling0', 10)
const theirs = addNetwork('br-other', 20)

const cases = [
  { name: "only starling's network is restored", steps: [ours], forwards: false },
  {
    name: 'the operator switches forwarding on afterwards',
    steps: [ours, switchOn],
    forwards: true,
  },
  { name: "starling's network is gone", steps: [switchOn], forwards: true },
  { name: 'another network comes later', steps: [ours, theirs], forwards: true },
  {
    name: 'another network comes at the same time',
    steps: [`${ours.replace(switchOn, '')} ${theirs}`],
    forwards: true,
  },
  { name: 'nothing happens before the managed plugin stops', steps: [], forwards: false },
]

for (const { name, steps, forwards } of cases)
  test(`the host ${forwards ? 'forwards' : 'stays closed'} if ${name}`, () =>
    withLab('forwarding-hold', async (lab) => {
      const host = await lab.addHost()
      const { neighbour } = await addNeighbouringHosts(lab, host)
      const sh = (script: string) => runShellCommand(host, script)
      const readTraces = () =>
        sh('ip -6 rule; sysctl net.ipv6.conf.eth0.accept_ra net.ipv4.conf.lo.tag')
      await sh('sysctl -qw net.ipv6.conf.all.forwarding=0 net.ipv6.conf.eth0.accept_ra=1')
      const before = await readTraces()
      await mkdir(host.directory, { recursive: true })
      const paths = ['own', 'driver', 'agent', 'spool'].map((each) => join(host.directory, each))
      using relay = spawn(
        'ip',
        ['netns', 'exec', host.namespace, relayProgram, ...paths, '/proc/sys/net', 'starling0'],
        { stdio: 'inherit' },
      )
      await until('the managed plugin listens', () => existsSync(join(host.directory, 'own')))
      assert.match(await readTraces(), /blackhole/)
      for (const step of steps) {
        await sh(step)
        await until('the hold ends', async () => !(await readTraces()).includes('blackhole'))
      }
      const isForwarded = () => canPingAddress(neighbour, addressesBehindHost.office6)
      if (forwards) await until('packets pass', isForwarded)
      else assert.equal(await sh('sysctl -n net.ipv6.conf.all.forwarding'), '0\n')
      relay.kill()
      await once(relay, 'exit')
      assert.equal(await readTraces(), before)
      assert.equal(await isForwarded(), forwards)
    }))
