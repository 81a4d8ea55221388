/** Runs containers of real dockerds on two hosts: addresses, reachability, restarts and expected failures. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cp, mkdir, rm, symlink } from 'node:fs/promises'
import { connect, createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { createImageFromPrograms } from '../../../../simulations/chaos/image.ts'
import { startAgentWithDns } from '../../../../simulations/lab/dns.ts'
import { LabDockerd, requireDocker } from '../../../../simulations/lab/dockerd.ts'
import type { LabHost } from '../../../../simulations/lab/host.ts'
import { executable } from '../../../../simulations/lab/host.ts'
import { ip } from '../../../../simulations/lab/iproute.ts'
import { parseAddress } from '../../../../src/core/ip/address.ts'
import { containsAddress, parsePrefix } from '../../../../src/core/ip/prefix.ts'
import {
  fetchLeases,
  fetchOwnSubnets,
  fetchProblems,
  findUnusedSlash24,
  isHealthy,
  runShellCommand,
  subnetOf,
  until,
  waitForConvergence,
  withLab,
} from '../../../e2e/lab.ts'
import { transferBulkData } from '../../../e2e/pair.ts'
import { antiSpoofingScript } from '../../../e2e/underlays.ts'

const image = 'sleeper'
const sleeps = [image, 'sleep', '100000']

/** Starts hosts with an agent and a dockerd each, and loads the image. */
async function withDockerds(
  name: string,
  count: number,
  options: readonly string[],
  use: (hosts: readonly LabHost[], dockerds: readonly LabDockerd[]) => Promise<void>,
  order: 'agent first' | 'dockerd first' = 'agent first',
): Promise<void> {
  // Fails the test if the machine cannot run dockerd.
  await requireDocker()
  await withLab(name, async (lab) => {
    const dockerds: LabDockerd[] = []
    try {
      for (let index = 0; index < count; index += 1) {
        const dockerd = new LabDockerd(await lab.addHost())
        dockerds.push(dockerd)
        await dockerd.createMountNamespace()
      }
      const seed = lab.hosts[0]?.address ?? ''
      const startDockerds = () => Promise.all(dockerds.map((dockerd) => dockerd.start()))
      if (order === 'dockerd first') {
        for (const host of lab.hosts)
          await runShellCommand(host, 'sysctl -q -w net.ipv4.ip_forward=0')
        await startDockerds()
      }
      for (const [index, host] of lab.hosts.entries())
        await host.startAgent([...flagsFor(dockerds[index]), '--seed', seed, ...options])
      // If dockerd finds forwarding off, it switches it on and drops forwarded packets.
      await Promise.all(lab.hosts.map((host) => host.waitForNote('bridge-configured')))
      if (order === 'agent first') await startDockerds()
      for (const [index, { docker }] of dockerds.entries()) {
        const root = join(lab.directory, `root${index}`)
        await createImageFromPrograms(docker, image, { root, programs: ['sleep'] })
      }
      await waitForConvergence(...lab.hosts)
      await use(lab.hosts, dockerds)
    } finally {
      for (const dockerd of dockerds) await dockerd.remove()
    }
  })
}

const flagsFor = (dockerd: LabDockerd | undefined): string[] => [
  '--docker-plugin',
  dockerd?.pluginSocket ?? '',
  '--docker-socket',
  dockerd?.endpoint.replace('unix://', '') ?? '',
]

async function restart(host: LabHost, flags: readonly string[]): Promise<void> {
  await host.stopAgent()
  const after = host.logLines.length
  await host.startAgent(flags)
  await host.waitForNote('in-sync', { after })
  await waitForConvergence(host)
}

async function makeNetwork(host: LabHost, dockerd: LabDockerd, name = 'pods'): Promise<string> {
  const made = await host.cli('docker', 'network', name, '--docker-host', dockerd.endpoint)
  assert.equal(made.exitCode, 0, made.stderr)
  return made.stdout
}

function isIn(subnet: string, text: string): boolean {
  const prefix = parsePrefix(subnet)
  const address = parseAddress(text)
  return prefix !== undefined && address !== undefined && containsAddress(prefix, address)
}

const onPods = ['--network', 'pods']

test('containers of two hosts get addresses and reach each other, even after restarts', () =>
  withDockerds('docker', 2, [], async (hosts, dockerds) => {
    const [h1, h2] = hosts
    const [d1, d2] = dockerds
    assert.ok(h1 && h2 && d1 && d2)
    const subnets = [await subnetOf(h1), await subnetOf(h2)] as const
    assert.match(await makeNetwork(h1, d1), /network pods gives containers addresses/)
    await makeNetwork(h2, d2)

    const here = await d1.runContainer('here', ...onPods, ...sleeps)
    const there = await d2.runContainer('there', ...onPods, ...sleeps)
    assert.ok(isIn(subnets[0], here.address), here.address)
    assert.ok(isIn(subnets[1], there.address), there.address)
    assert.equal((await here.ping(there)).received, 3, 'across hosts')
    assert.equal((await there.ping(here)).received, 3, 'and back')
    const nat = await runShellCommand(h1, 'iptables -t nat -S POSTROUTING')
    assert.doesNotMatch(nat, /MASQUERADE/, 'others see the own addresses of containers')

    const chosen = `${findUnusedSlash24(subnets[0], here.address)}.77`
    const fixed = await d1.runContainer('fixed', ...onPods, '--ip', chosen, ...sleeps)
    assert.equal(fixed.address, chosen)
    const twice = await d1.docker.runAllowingFailure(['run', ...onPods, '--ip', chosen, ...sleeps])
    assert.notEqual(twice.exitCode, 0)
    assert.match(twice.stderr, /IpamDriver\.RequestAddress: starling: .*\.77/)

    const stop = await there.startPinging(here)
    await d1.stop()
    await d1.start()
    await restart(h1, [...flagsFor(d1), '--seed', h1.address])
    await waitForConvergence(h2)
    const { sent, received } = await stop()
    assert.equal(received, sent, 'nothing is lost while dockerd and the agent restart')
    assert.match(await makeNetwork(h1, d1), /network pods already exists, with the right options/)
    const after = await d1.runContainer('after', ...onPods, ...sleeps)
    assert.ok(![here.address, fixed.address].includes(after.address), 'nothing is given twice')
    assert.equal((await there.ping(after)).received, 3)

    await h1.stopAgent('SIGKILL')
    const waits = d1.docker.run('run', '--detach', '--name', 'late', ...onPods, ...sleeps)
    await h1.startAgent([...flagsFor(d1), '--seed', h1.address])
    await waits
    const late = await d1.startEchoServer('late')
    assert.ok(isIn(subnets[0], late.address), 'Docker waits for an agent that restarts')

    await h1.stopAgent('SIGKILL')
    await d1.docker.run('stop', '--time', '0', 'fixed')
    // With Docker's API, the agent would soon free the address by itself.
    const withoutApi = ['--docker-plugin', d1.pluginSocket, '--docker-socket', 'none']
    await h1.startAgent([...withoutApi, '--seed', h1.address])
    await waitForConvergence(h1)
    assert.ok((await fetchLeases(h1)).some(({ address }) => address === chosen))
    await d1.docker.run('start', 'fixed')
    const place = '{{.NetworkSettings.Networks.pods.IPAddress}}'
    const back = await d1.docker.run('inspect', 'fixed', '--format', place)
    assert.equal(back.trim(), chosen, 'though Docker gave up to release it')

    const bridge = () => ip(`-n ${h1.namespace} -o -4 addr show starling0`)
    const before = await bridge()
    await d1.docker.run('rm', '--force', 'here', 'fixed', 'after', 'late')
    await d1.docker.run('network', 'rm', 'pods')
    assert.equal(await bridge(), before, 'the bridge stays, and so does its address')
    await makeNetwork(h1, d1)
    const again = await d1.runContainer('again', ...onPods, '--ip', here.address, ...sleeps)
    assert.equal(again.address, here.address, 'what was released is free')
    assert.equal((await there.ping(again)).received, 3)
  }))

test("dockerd's FORWARD DROP is reported, and --open-forward fixes it, also through the tunnel", () =>
  withDockerds(
    'docker-open',
    2,
    [],
    async (hosts, dockerds) => {
      const [h1, h2] = hosts
      const [d1, d2] = dockerds
      assert.ok(h1 && h2 && d1 && d2)
      assert.match(await runShellCommand(h1, 'iptables -S FORWARD'), /-P FORWARD DROP/)
      await makeNetwork(h1, d1)
      await makeNetwork(h2, d2)
      // A published port must not hide the drop.
      const here = await d1.runContainer('here', '--publish', '8080:80', ...onPods, ...sleeps)
      const there = await d2.runContainer('there', ...onPods, ...sleeps)
      assert.equal((await here.ping(there)).received, 0)
      await runShellCommand({ namespace: h1.switch }, antiSpoofingScript())
      for (const [at, host] of hosts.entries()) {
        await until('status names the flag', async () =>
          (await host.cli('status')).stdout.includes('--open-forward'),
        )
        await restart(host, [...flagsFor(dockerds[at]), '--seed', h1.address, '--open-forward'])
      }
      await until('all is well', async () => (await isHealthy(h1)) && isHealthy(h2))
      await transferBulkData(here, there, there.address)
      await until('the rule is there', async () =>
        (await runShellCommand(h1, 'iptables -S DOCKER-USER')).includes('-j STARLING\n'),
      )
      assert.equal((await here.ping(there)).received, 3)
      assert.equal((await there.ping(here)).received, 3)
      // The usual rules for ufw let private sources leave the chain early.
      await runShellCommand(h1, 'iptables -I DOCKER-USER -s 172.16.0.0/12 -j RETURN')
      await until('FORWARD has the rule too', async () =>
        (await runShellCommand(h1, 'iptables -S FORWARD')).includes('-j STARLING\n'),
      )
      assert.equal((await there.ping(here)).received, 3)
      await runShellCommand(h1, `iptables -I DOCKER-USER -s ${there.address} -j DROP`)
      assert.equal((await there.ping(here)).received, 0)
      await runShellCommand(h1, 'iptables -D DOCKER-USER 1')
      await d1.stop()
      await d1.start()
      assert.equal((await there.ping(here)).received, 3)
      assert.equal((await h1.cli('purge')).exitCode, 0)
      assert.doesNotMatch(await runShellCommand(h1, 'iptables -S'), /STARLING/)
    },
    'dockerd first',
  ))

test('a dockerd that creates the bridge at boot, before the agent, leaves it to the agent', () =>
  withDockerds('docker-boot', 2, [], async (hosts, dockerds) => {
    const [h1, h2] = hosts
    const [d1, d2] = dockerds
    assert.ok(h1 && h2 && d1 && d2)
    const subnet = await subnetOf(h1)
    await makeNetwork(h1, d1)
    await makeNetwork(h2, d2)
    const there = await d2.runContainer('there', ...onPods, ...sleeps)
    await d1.stop()
    await h1.stopAgent('SIGKILL')
    // Simulates a boot, which clears the kernel's state.
    await ip(`-n ${h1.namespace} link del starling0`)
    await ip(`-n ${h1.namespace} route flush proto 83`)
    await d1.start()
    assert.match(await ip(`-n ${h1.namespace} -o -4 addr show starling0`), /inet 172\.16\./)
    const from = h1.logLines.length
    await h1.startAgent([...flagsFor(d1), '--seed', h2.address])
    await h1.waitForNote('in-sync', { after: from })
    await waitForConvergence(h1, h2)
    assert.equal(await subnetOf(h1), subnet)
    const here = await d1.runContainer('here', ...onPods, ...sleeps)
    assert.ok(isIn(subnet, here.address), here.address)
    assert.equal((await here.ping(there)).received, 3)
    assert.deepEqual([...(await fetchProblems(h1)).keys()], [])
  }))

test('a plugin socket that cannot be created is a problem, and the agent continues', () =>
  withLab('docker-shut', async (lab) => {
    const host = await lab.addHost()
    const plugin = '/dev/null/starling.sock'
    await host.startAgent(['--docker-plugin', plugin, '--seed', host.address])
    await host.waitForNote('bridge-configured')
    await host.waitForNote('door-shut')
    assert.match(
      (await fetchProblems(host)).get('door-shut') ?? '',
      /Docker gets no addresses from this agent: cannot listen on \/dev\/null/,
    )
    await waitForConvergence(host)
  }))

test('both families on one network', () =>
  withDockerds(
    'docker6',
    1,
    ['--pool', '10.77.0.0/16', '--prefix-length', '24', '--pool', 'fd00:77::/40'],
    async ([host], [dockerd]) => {
      assert.ok(host && dockerd)
      const [v4 = '', v6 = ''] = await fetchOwnSubnets(host)
      await makeNetwork(host, dockerd)
      await dockerd.docker.run('run', '--detach', '--name', 'both', ...onPods, ...sleeps)
      const format =
        '{{range .NetworkSettings.Networks}}{{.IPAddress}} {{.GlobalIPv6Address}}{{end}}'
      const shown = await dockerd.docker.run('inspect', '--format', format, 'both')
      const [four = '', six = ''] = shown.trim().split(' ')
      assert.ok(isIn(v4, four) && isIn(v6, six), shown)
      await dockerd.stop()
      await dockerd.start()
      assert.equal(await dockerd.docker.run('inspect', '--format', format, 'both'), shown)
      await dockerd.docker.run('rm', '--force', 'both')
    },
  ))

test('a network without a subnet fails at once, and a full subnet says so', () =>
  withDockerds(
    'docker-full',
    1,
    ['--pool', '10.77.0.0/29', '--prefix-length', '30'],
    async ([host], [dockerd]) => {
      assert.ok(host && dockerd)
      const { docker } = dockerd
      const counted = await countCalls(host, dockerd)
      const plain = [
        'network',
        'create',
        '--driver',
        'bridge',
        '--ipam-driver',
        'starling',
        'plain',
      ]
      const refused = await docker.runAllowingFailure(plain, { timeoutMs: 20_000 })
      assert.equal(refused.exitCode, 1)
      assert.match(refused.stderr, /create the network with: starling docker network NAME/)
      assert.equal(counted.calls('RequestPool'), 1, 'Docker does not ask again')

      await makeNetwork(host, dockerd)
      assert.equal(counted.calls('RequestPool'), 2)
      await docker.run('run', '--detach', '--name', 'only', ...onPods, ...sleeps)
      const full = await docker.runAllowingFailure(['run', '--name', 'more', ...onPods, ...sleeps])
      assert.notEqual(full.exitCode, 0)
      assert.match(full.stderr, /starling: every address of 10\.77\.0\.0\/30 is held/)
      await docker.run('rm', '--force', 'only', 'more')
      await docker.run('run', '--detach', '--name', 'next', ...onPods, ...sleeps)
      await docker.run('rm', '--force', 'next')
    },
  ))

/** Puts the agent behind a socket that counts calls. */
async function countCalls(
  host: LabHost,
  dockerd: LabDockerd,
): Promise<{ calls(name: string): number }> {
  const behind = join(host.directory, 'behind', 'starling.sock')
  await mkdir(dirname(behind), { recursive: true })
  const options = ['--pool', '10.77.0.0/29', '--prefix-length', '30', '--seed', host.address]
  await restart(host, ['--docker-plugin', behind, ...options])
  let output = ''
  const proxy = createServer((caller) => {
    const agent = connect(behind)
    caller.on('data', (data) => {
      output += data.toString('latin1')
    })
    for (const end of [caller, agent]) end.unref().on('error', () => undefined)
    caller.pipe(agent).pipe(caller)
  })
  await new Promise<void>((resolve) => proxy.listen(dockerd.pluginSocket, resolve))
  // A failed test does not wait for the proxy.
  proxy.unref()
  return { calls: (name) => output.split(`POST /IpamDriver.${name} `).length - 1 }
}

test("after a running agent's state is restored, Docker gets no address of a running container", () =>
  withDockerds('docker-restored', 1, ['--prefix-length', '28'], async ([host], [dockerd]) => {
    assert.ok(host && dockerd)
    const flags = [...flagsFor(dockerd), '--prefix-length', '28']
    const state = join(host.directory, 'state')
    const copy = join(host.directory, 'copy')
    const run = async (name: string) =>
      (await dockerd.runContainer(name, ...onPods, ...sleeps)).address
    await makeNetwork(host, dockerd)
    // The copy has as many leases as the bridge will have ports, so counting them would not do.
    for (const id of 'abcd') await host.cli('ip', 'allocate', id)
    await cp(state, copy, { recursive: true, filter: (file) => !/\/lock$|\.tmp$/.test(file) })
    const running: string[] = []
    for (const name of ['c1', 'c2', 'c3', 'c4']) running.push(await run(name))
    await restart(host, flags)
    await host.cli('ip', 'allocate', 'a')
    assert.ok(!host.logLines.some(({ code }) => code === 'leases-sought'), 'ports and leases agree')
    await host.stopAgent('SIGKILL')
    await rm(state, { recursive: true })
    await cp(copy, state, { recursive: true })
    await runShellCommand(host, 'ip neigh flush dev starling0')
    const after = host.logLines.length
    await host.startAgent(flags)
    await host.waitForNote('in-sync', { after })
    const granted = [await run('c5')]
    for (const id of 'efghijkl') granted.push((await host.cli('ip', 'allocate', id)).stdout.trim())
    assert.deepEqual(
      granted.filter((address) => running.includes(address)),
      [],
    )
    assert.equal(granted.filter(Boolean).length, 5)
  }))

test('a host with many Docker networks gets a subnet, and a collision names both sides and the fix', (t) =>
  withDockerds('docker-networks', 2, [], async ([h1, h2], [dockerd]) => {
    assert.ok(h1 && h2 && dockerd)
    const { docker } = dockerd
    await h1.cli('leave')
    await h1.waitForAgentExit()
    for (let count = 0; count < 9; count += 1) await docker.run('network', 'create', `app${count}`)
    await h1.startAgent(['--seed', h2.address])
    for (const host of [h1, h2]) await until(`${host.name} is well`, () => isHealthy(host))
    await docker.run('network', 'create', '--subnet', await subnetOf(h2), 'shop')
    await h1.waitForNote('route-refused')
    const { stdout } = await promisify(execFile)(
      'sh',
      ['-c', `${process.execPath} ${executable} status --socket ${h1.socket} || true`],
      { env: { DOCKER_HOST: dockerd.endpoint } },
    )
    t.diagnostic(stdout)
    assert.match(stdout.replace(/\s+/g, ' '), /of h2 .*Docker network shop.*docker network rm shop/)
    await docker.run('network', 'rm', 'shop')
    for (const host of [h1, h2]) await until(`${host.name} is well again`, () => isHealthy(host))
  }))

test("leases get their containers' names from Docker's API, whose absence is a problem only for DNS", () =>
  withDockerds('dockernames', 1, [], async ([host], [dockerd]) => {
    assert.ok(host && dockerd)
    const named = (...expected: string[]) =>
      until(`the names are ${expected}`, async () => {
        const all = (await fetchLeases(host)).flatMap(({ names }) => names)
        return all.sort().join() === expected.join()
      })
    await makeNetwork(host, dockerd)
    await dockerd.runContainer('One', ...onPods, '--network-alias', 'first', ...sleeps)
    await named('first', 'one')
    assert.match((await host.cli('ip', 'list')).stdout, / one, first /)
    await dockerd.docker.run('rename', 'One', 'uno')
    await named('first', 'uno')
    await dockerd.docker.run('network', 'disconnect', 'pods', 'uno')
    await dockerd.docker.run('network', 'connect', '--alias', 'again', 'pods', 'uno')
    await named('again', 'uno')

    await dockerd.stop()
    await dockerd.start()
    await dockerd.docker.run('rename', 'uno', 'eins')
    await named('again', 'eins')
    await dockerd.docker.run('rename', 'eins', 'uno')
    await named('again', 'uno')

    const socket = join(host.directory, 'later.sock')
    await host.stopAgent()
    const options = ['--docker-plugin', dockerd.pluginSocket, '--docker-socket', socket]
    await startAgentWithDns(host, [...options, '--seed', host.address])
    await dockerd.runContainer('two', ...onPods, ...sleeps)
    await host.waitForNote('docker-names-missing')
    await named('again', 'uno')
    await symlink(dockerd.endpoint.replace('unix://', ''), socket)
    await named('again', 'two', 'uno')
    await until(
      'the problem ends',
      async () => !(await fetchProblems(host)).has('docker-names-missing'),
    )
  }))
