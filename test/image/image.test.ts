/** Tests the image in Docker: what it needs, what it prints if that is missing, and what a restart costs. */

import assert from 'node:assert/strict'
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { nftOf } from '../../setup/other-nft.ts'
import {
  ComposeCluster,
  hostByIndex,
  listDockerVolumes,
} from '../../simulations/chaos/compose-cluster.ts'
import { ComposeHost } from '../../simulations/chaos/compose-host.ts'
import { buildImage } from '../../simulations/chaos/image.ts'
import {
  diffSnapshots,
  type MachineSnapshot,
  snapshotMachine,
} from '../../simulations/chaos/machine-snapshot.ts'
import { waitUntilSettled } from '../../simulations/chaos/settle.ts'
import type { DockerCli } from '../../simulations/lab/docker.ts'
import { cleanUpIsolatedDockerd, Dockerd, requireDocker } from '../../simulations/lab/dockerd.ts'
import { ip, requireRootAndIproute } from '../../simulations/lab/iproute.ts'
import type { ObservedHost } from '../../simulations/lab/observed.ts'
import { type LabProgramResult, run, runAllowingFailure } from '../../simulations/lab/programs.ts'
import { parsePrefixOrThrow } from '../../simulations/parse-or-throw.ts'
import { overlaps } from '../../src/core/ip/prefix.ts'
import { until } from '../e2e/lab.ts'

/** No other test's namespaces may begin with this name, or they would count as leftovers of this one. */
const name = 'starling-dockerfile'
const image = 'starling:test'
/** Only this test's containers are on the network, so their agents need no key. */
const network = ['--network', `${name}-net`, '--env', 'STARLING_ADMIT_ANYONE=true']
const rights = ['--cap-drop', 'ALL', '--cap-add', 'NET_ADMIN', '--read-only']
const room = ['--tmpfs', '/run/starling']
const forwarding = ['--sysctl', 'net.ipv4.ip_forward=1']
const idle = ['--entrypoint', 'node', image, '-e', 'setInterval(() => {}, 1e9)']

describe('the image', () => {
  let untouched: MachineSnapshot
  let daemon: Dockerd
  let docker: DockerCli

  before(async () => {
    // Both fail the tests if the machine cannot run them.
    requireRootAndIproute()
    await requireDocker()
    // Must come before the footprint, so that the remains of a killed run do not count as part of the machine.
    await cleanUpIsolatedDockerd(name)
    untouched = await snapshotMachine(name)
    daemon = await Dockerd.startIsolated(name)
    docker = daemon.docker
    // The chaos runs build with the client's default builder.
    await buildImage(docker, image, { builder: 'buildkit' })
    await docker.run('network', 'create', `${name}-net`)
  })

  after(async () => {
    await daemon?.remove()
    if (untouched) assert.deepEqual(diffSnapshots(untouched, await snapshotMachine(name)), [])
  })

  /** Runs in the foreground until it ends. */
  const ended = (...words: readonly string[]): Promise<LabProgramResult> =>
    docker.runAllowingFailure(['run', '--rm', ...network, ...words], { timeoutMs: 60_000 })

  it('is small, without a compiler, a package manager or unused packages', async () => {
    const size = Number(await docker.run('image', 'inspect', image, '--format', '{{.Size}}'))
    assert.ok(size < 200e6, `${size} bytes`)
    const list = `console.log(JSON.stringify(['/bin', '/usr/bin', '/usr/local/bin',
      '/opt/starling/node_modules'].map((folder) => fs.readdirSync(folder))))`
    const { stdout } = await ended('--entrypoint', 'node', image, '-e', list)
    const [bin, usrBin, localBin, packages] = JSON.parse(stdout) as string[][]
    assert.deepEqual(
      [bin, usrBin, localBin],
      [
        ['cat', 'sh'],
        ['env', 'ip', 'wireguard-go'],
        ['node', 'starling', 'starling-holder'],
      ],
    )
    assert.ok(packages?.includes('netlink'), `${packages}`)
    const superfluous = ['typescript', 'libp2p'].filter((name) => packages?.includes(name))
    assert.deepEqual(superfluous, [], 'neither what builds nor what the bundle holds')
  })

  it("masquerades with its base's nft, with the same privileges", async () => {
    const id = await docker.run(
      ...['run', '--detach', ...network, ...rights, ...room, ...forwarding, image],
      ...['agent', '--masquerade'],
    )
    try {
      await until('the table stands', async () => {
        const words = ['exec', id.trim(), 'nft', 'list', 'table', 'inet', 'starling']
        return (await docker.runAllowingFailure(words)).stdout.includes('masquerade')
      })
    } finally {
      await docker.run('rm', '--force', '--volumes', id.trim())
    }
  })

  it("follows a newer nft that appears on the host, and leaves the host's older one working", async () => {
    const id = await docker.run(
      ...['run', '--detach', ...network, ...rights, ...room, ...forwarding, image],
      ...['agent', '--masquerade'],
    )
    const host = new ComposeHost(docker, id.trim(), 'guest')
    try {
      const onHost = ['nsenter', '--net', '--target', `${await host.pid()}`]
      const nft = [...onHost, ...(await nftOf('trixie'))]
      const masquerades = async () =>
        (await runAllowingFailure([...nft, 'list table inet starling'])).stdout.includes(
          'masquerade',
        )
      await until('the table stands', masquerades)
      assert.match(await run([...onHost, 'nft', 'list ruleset']), /^\t\ttype ipv4_addr$/m)
      const foreign = 'add table inet host; add set inet host blocked { type ipv4_addr; }'
      await run([...nft, `${foreign}; delete table inet starling`])
      assert.notEqual((await runAllowingFailure([...onHost, 'nft', 'list ruleset'])).exitCode, 0)
      await until('the table is back', masquerades)
      const { exitCode, stdout } = await host.cli('status', '--wait')
      assert.equal(exitCode, 0, stdout)
      assert.doesNotMatch((await host.cli('doctor')).stdout, /crash/)
      await run([...nft, 'delete table inet host'])
      assert.match(await run([...onHost, 'nft', 'list ruleset']), /masquerade/)
    } finally {
      await docker.run('rm', '--force', '--volumes', id.trim())
    }
  })

  it('contains the CNI plugin for its platform, which needs nothing else from the image', async () => {
    const program = `/opt/starling/dist/native/linux-${process.arch}/starling-ipam`
    const words = ['--env', 'CNI_COMMAND=VERSION', '--entrypoint', program, image]
    const { exitCode, stdout } = await ended(...words)
    assert.equal(exitCode, 0)
    assert.match(stdout, /"supportedVersions":\["0\.1\.0",.*"1\.1\.0"\]/)
  })

  it('runs with exactly NET_ADMIN on a read-only root, and its command line works inside', async () => {
    const id = await docker.run(
      ...['run', '--detach', ...network, ...rights, ...room, ...forwarding, image],
    )
    const host = new ComposeHost(docker, id.trim(), 'alone')
    try {
      await until('the agent answers', async () => (await host.cli('status')).exitCode !== 3)
      const { exitCode, stdout } = await host.cli('status', '--wait')
      assert.equal(exitCode, 0, stdout)
      const status = await readFile(`/proc/${await host.pid()}/status`, 'latin1')
      const netAdminAlone = (1 << 12).toString(16).padStart(16, '0')
      assert.match(status, new RegExp(`^CapEff:\\s*${netAdminAlone}$`, 'm'))
      assert.match(status, new RegExp(`^CapBnd:\\s*${netAdminAlone}$`, 'm'))
      assert.match(status, /^NSpid:\s*\d+\s+1$/m, 'the agent is PID 1')
      assert.match(await readFile(`/proc/${await host.pid()}/cmdline`, 'latin1'), /^node\0/)
      const { exitCode: refused } = await docker.runAllowingFailure([
        ...['exec', id.trim(), 'node', '-e', 'fs.writeFileSync("/opt/starling/x", "")'],
      ])
      assert.equal(refused, 1, 'nothing can be written to the root')
      const health = await docker.run(
        'inspect',
        id.trim(),
        '--format',
        '{{json .Config.Healthcheck}}',
      )
      const [, ...check] = (JSON.parse(health) as { Test: string[] }).Test
      await docker.run('exec', id.trim(), ...check)

      await docker.run('stop', id.trim())
      // As PID 1, a process cannot end itself by a signal.
      assert.equal(await host.exitCode(), 128 + constants.signals.SIGTERM)
      assert.match(
        (await host.log()).at(-1)?.msg ?? '',
        /^SIGTERM: stopping; routes and claim stay/,
      )
    } finally {
      await docker.run('rm', '--force', '--volumes', id.trim())
    }
  })

  it('returns with its host, but not after a leave', async () => {
    const id = (
      await docker.run(
        ...['run', '--detach', '--restart', 'on-failure', ...network],
        ...[...rights, ...room, ...forwarding, image],
      )
    ).trim()
    const host = new ComposeHost(docker, id, 'returning')
    const reboot = async () => {
      await daemon.stop()
      await daemon.start('end with it')
    }
    const isRunning = async () =>
      (await docker.run('inspect', id, '--format', '{{.State.Running}}')).trim() === 'true'
    try {
      await until(
        'it has a subnet',
        async () => (await host.cli('status', '--wait')).exitCode === 0,
      )
      // The first dockerd leaves containers running, and the next one stops them when it stops.
      await reboot()
      await reboot()
      await until('it runs again', async () => (await host.cli('status', '--wait')).exitCode === 0)
      assert.equal((await host.cli('leave')).exitCode, 0)
      await until('it ends', async () => !(await isRunning()))
      await reboot()
      assert.deepEqual([await isRunning(), await host.exitCode()], [false, 0])
    } finally {
      await docker.run('rm', '--force', '--volumes', id)
      await daemon.stop()
      await daemon.start()
    }
  })

  it('says in one line what is missing: the capability, memory', async () => {
    const powerless = await ended('--cap-drop', 'ALL', '--read-only', ...room, image)
    assert.equal(powerless.exitCode, 1)
    assert.match(
      onlyLine(powerless),
      /no CAP_NET_ADMIN: .*give the container the capability NET_ADMIN/,
    )

    const memory = ['--memory', '64m', '--memory-swap', '64m']
    const cramped = await ended(...rights, ...room, ...memory, image)
    assert.equal(cramped.exitCode, 1)
    assert.match(onlyLine(cramped), /memory limit of 64 MiB is too low.*at least 128 MiB/)
  })

  it('says in one line that the volume of its state is full', async () => {
    const options = ['--opt', 'type=tmpfs', '--opt', 'device=tmpfs', '--opt', 'o=size=1m']
    await docker.run('volume', 'create', ...options, 'full')
    const state = ['--volume', 'full:/var/lib/starling']
    // The volume exists as long as a container uses it.
    const holder = (await docker.run('run', '--detach', ...network, ...state, ...idle)).trim()
    try {
      const fill = 'fs.writeFileSync("/var/lib/starling/big", Buffer.alloc(2 ** 21))'
      const { stderr } = await docker.runAllowingFailure(['exec', holder, 'node', '-e', fill])
      assert.match(stderr, /ENOSPC/)
      const full = await ended(...rights, ...room, ...state, image)
      assert.equal(full.exitCode, 1)
      assert.match(
        onlyLine(full),
        /\/var\/lib\/starling\/identity cannot be written \(ENOSPC\): free space/,
      )
    } finally {
      await docker.run('rm', '--force', holder)
      await docker.run('volume', 'rm', 'full')
    }
  })

  it("runs as a host's agent with deploy/docker/docker-compose.yml, and is recreated without a change", async () => {
    const namespace = `${name}-docker`
    // The daemon's namespace acts as the host: it gets a LAN, and forwarding is on.
    await ip(`-n ${namespace} link add eth0 type veth peer name lan`)
    for (const link of ['eth0', 'lan']) await ip(`-n ${namespace} link set ${link} up`)
    await ip(`-n ${namespace} address add 10.0.9.1/24 dev eth0`)
    const forward = ['sh', '-c', 'echo 1 > /proc/sys/net/ipv4/ip_forward'] as const
    await runAllowingFailure(['nsenter', `--net=/run/netns/${namespace}`, ...forward])
    const directory = await mkdtemp(join(tmpdir(), 'starling-host-'))
    // Replaces the directories of this machine.
    const override = join(directory, 'override.yml')
    const volumes = [`${directory}/run:/run/starling`, `${directory}/plugins:/run/docker/plugins`]
    const environment = { STARLING_CLUSTER_KEY: 'c5'.repeat(32) }
    const resolver = { volumes: [`${directory}/run/names:/run/starling/names:ro`] }
    await writeFile(
      override,
      JSON.stringify({ services: { starling: { volumes, environment }, resolver } }),
    )
    const file = new URL('../../deploy/docker/docker-compose.yml', import.meta.url).pathname
    const cluster = new ComposeCluster({ docker, project: `${name}-host`, image, file })
    const compose = (...words: readonly string[]) => cluster.compose('--file', override, ...words)
    try {
      await compose('up', '--detach')
      const before = await claimed(await only(cluster, 'starling'))
      assert.deepEqual((await readdir(join(directory, 'run'))).sort(), [
        'cni.sock',
        'names',
        'starling.sock',
      ])
      const gateway = await ip(`-n ${namespace} -o -4 address show dev starling0`)

      await compose('up', '--detach', '--force-recreate')
      assert.equal(await claimed(await only(cluster, 'starling')), before)
      await compose('down')
      assert.equal(await ip(`-n ${namespace} -o -4 address show dev starling0`), gateway)
    } finally {
      await compose('down', '-v')
      for (const link of ['eth0', 'starling0'])
        await ip(`-n ${namespace} link delete ${link}`).catch(() => undefined)
      await rm(directory, { recursive: true })
    }
    assert.deepEqual(await cluster.listLeftovers(), [])
  })

  it('runs as any number of hosts with docker-compose.yml, which find each other and leave with their state', async () => {
    const present = await listDockerVolumes(docker)
    const cluster = new ComposeCluster({ docker, project: `${name}-down`, image })
    try {
      await cluster.scale(3)
      const observed = await waitUntilSettled(await cluster.hosts())
      assert.equal(
        (await listDockerVolumes(docker)).length,
        present.length + 3,
        'a volume for each host',
      )
      avoids(await cluster.subnets(), observed)
      const leaver = await hostByIndex(cluster, 2)
      assert.equal((await leaver.cli('leave')).exitCode, 0)
      await until('the leaver has ended', async () => (await leaver.pid()) === 0)
      await cluster.removeStopped()
      await cluster.scale(2)
      assert.equal((await waitUntilSettled(await cluster.hosts())).length, 2)
    } finally {
      await cluster.down()
    }
    assert.deepEqual(await cluster.listLeftovers(), [])
    assert.deepEqual(await listDockerVolumes(docker), present)
  })
})

/** Compose often creates its network inside the default pool. */
function avoids(networks: readonly string[], hosts: readonly ObservedHost[]): void {
  for (const { name: host, status } of hosts) {
    for (const [claim, network] of status.claims.flatMap(({ prefix }) =>
      networks.map((each) => [parsePrefixOrThrow(prefix), parsePrefixOrThrow(each)] as const),
    )) {
      assert.ok(!overlaps(claim, network), `${host} has ${claim.text}, compose ${network.text}`)
    }
  }
}

async function only(cluster: ComposeCluster, service: string): Promise<ComposeHost> {
  const hosts = await cluster.hosts(service)
  const [host] = hosts
  assert.ok(host && hosts.length === 1, `${hosts.length} containers of ${service}`)
  return host
}

/** Resolves with the subnet of an agent that has converged. */
async function claimed(host: ComposeHost): Promise<string> {
  await until('the agent answers', async () => (await host.cli('status')).exitCode !== 3)
  const { exitCode, stdout } = await host.cli('status', '--wait')
  assert.equal(exitCode, 0, stdout)
  const { stdout: claims } = await host.cli('claims', '--json')
  return (JSON.parse(claims) as { claims: { prefix: string }[] }).claims[0]?.prefix ?? ''
}

/** Returns the only line of a container's output, and fails if there are more or none. */
function onlyLine({ stdout, stderr }: LabProgramResult): string {
  const output = `${stdout}${stderr}`.split('\n').filter((line) => line && !isDockers(line))
  assert.equal(output.length, 1, output.join('\n'))
  return output[0] ?? ''
}

/** The Docker client warns that the daemon's namespace does not forward. */
const isDockers = (line: string): boolean => line.startsWith('WARNING: IPv4 forwarding is disabled')
