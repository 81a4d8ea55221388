/**
 * Tests that `npm run setup` installs everything that the tests need, and that the system tier names what is missing
 * until then.
 */

import assert from 'node:assert/strict'
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { FakeUnprovisionedMachine, waitForExitAndOutput } from './bare-machine.ts'

const setup = 'setup/setup.ts'

/** For each package, the names under which its contents are reported missing. */
const needs: readonly (readonly [string, readonly string[]])[] = [
  ['iproute2', ['ip']],
  ['util-linux', ['nsenter', 'setpriv', 'unshare']],
  ['mount', ['mount']],
  ['docker.io', ['docker', 'dockerd']],
  ['docker-compose', ['docker-compose']],
  ['podman-compose', ['podman-compose']],
  ['containerd', ['containerd', 'ctr']],
  ['nftables', ['nft']],
  ['iptables', ['iptables-nft', 'iptables-legacy']],
  ['ipset', ['ipset']],
  ['tcpdump', ['tcpdump']],
  ['conntrack', ['conntrack']],
  ['ethtool', ['ethtool']],
  ['bind9-dnsutils', ['dig']],
  ['dnsmasq-base', ['dnsmasq']],
  ['musl-tools', ['musl-gcc']],
  ['nginx', ['nginx']],
  ['dnsperf', ['dnsperf']],
  ['openssh-client', ['ssh', 'ssh-keygen']],
  ['caddy', ['caddy']],
  ['haproxy', ['haproxy']],
  ['wireguard-go', ['wireguard-go']],
  ['wireguard-tools', ['wg']],
  ['qemu-system-x86', ['qemu-system-x86_64']],
  ['kmod', ['depmod', 'modprobe']],
  ['busybox-static', ['busybox']],
  ['gcc', ['cc']],
  ['libc6-dev', ['/usr/include/stdio.h']],
  ['gcc-aarch64-linux-gnu', ['aarch64-linux-gnu-gcc']],
  ['libc6-dev-arm64-cross', ['/usr/aarch64-linux-gnu/include/stdio.h']],
  [
    'containernetworking-plugins',
    ['bridge', 'portmap', 'bandwidth', 'host-local', 'loopback'].map(
      (name) => `/usr/lib/cni/${name}`,
    ),
  ],
  ['openssl', ['openssl']],
  ['e2fsprogs', ['mkfs.ext4']],
  ['strace', ['strace']],
  ['faketime', ['faketime']],
  ['protobuf-compiler', ['protoc']],
  ['libprotobuf-dev', ['/usr/include/google/protobuf/empty.proto']],
  ['prometheus', ['prometheus', 'promtool']],
  ['python3-grpcio', ['/usr/lib/python3/dist-packages/grpc/__init__.py']],
  ['python3-protobuf', ['/usr/lib/python3/dist-packages/google/protobuf/__init__.py']],
  ['chromium', ['chromium']],
  ['lintian', ['lintian']],
  ['mandoc', ['mandoc']],
  ['git', ['git']],
  ['zsh', ['zsh']],
  ['fish', ['fish']],
  ['systemd', ['systemd-analyze']],
  ['mmdebstrap', ['mmdebstrap']],
]
const sbin = ['mkfs.ext4', 'ip', 'dockerd', 'nft', 'iptables-nft', 'iptables-legacy']
const files = needs.flatMap(([, names]) =>
  names.map((name) => {
    if (name.startsWith('/')) return name
    return `/usr/${sbin.includes(name) ? 'sbin' : 'bin'}/${name}`
  }),
)
const packages = needs.map(([name]) => name).join(' ')
const all = needs.map(([name, names]) => `${name} (${names.join(', ')})`).join(', ')

/** Debian's package asks policy-rc.d before it starts the daemon. */
const installing = `
  /usr/sbin/policy-rc.d docker start && echo started >> /usr/bin/apt-log
  for file in ${files.join(' ')}; do : > $file; chmod +x $file; done`
const hanging = 'echo "pid $$" >> /usr/bin/apt-log; echo installing; exec sleep 60'

describe('npm run setup', () => {
  let machine: FakeUnprovisionedMachine
  beforeEach(() => {
    machine = new FakeUnprovisionedMachine()
  })
  afterEach(() => machine.remove())

  const installAll = (): void => {
    for (const file of files) machine.install(file)
    // Docker without Compose v2.
    machine.install('/usr/bin/docker', 'exit 1')
  }

  it('says what it installs, installs it, and starts no daemon', async () => {
    machine.installAptGet(installing)
    const { exitCode, stderr } = await machine.run(setup)
    const [first, ...rest] = stderr.trim().split('\n')
    assert.equal(first, `setup: installing by apt-get, without starting a daemon: ${all}`)
    assert.equal(rest[0], 'setup: done: nothing is missing.')
    assert.equal(exitCode, 0)
    const [update, install, ...more] = machine.aptGetCalls
    assert.match(update ?? '', /^update /)
    assert.match(install ?? '', new RegExp(`^install .*--no-install-recommends ${packages}$`))
    assert.deepEqual(more, [], 'no daemon was started')
    assert.equal(existsSync(machine.policyRcPath), false)
  })

  it('installs only what is missing', async () => {
    installAll()
    for (const file of ['/usr/sbin/dockerd', '/usr/bin/docker-compose']) machine.uninstall(file)
    machine.installAptGet(installing)
    const { exitCode, stderr } = await machine.run(setup)
    assert.match(stderr, /: docker\.io \(dockerd\), docker-compose \(docker-compose\)\n/)
    assert.equal(exitCode, 0)
    assert.match(machine.aptGetCalls[1] ?? '', /--no-install-recommends docker\.io docker-compose$/)
  })

  it('does nothing if nothing is missing, as root or not', async () => {
    installAll()
    machine.installAptGet(installing)
    const { exitCode, stderr } = await machine.run(setup, nobody)
    assert.equal(stderr, 'setup: nothing is missing.\n')
    assert.equal(exitCode, 0)
    assert.deepEqual(machine.aptGetCalls, [])
  })

  it('accepts Compose v2, a plugin of docker, as docker-compose', async () => {
    installAll()
    machine.install('/usr/bin/docker', '[ "$1 $2" = "compose version" ]')
    machine.uninstall('/usr/bin/docker-compose')
    assert.equal((await machine.run(setup)).stderr, 'setup: nothing is missing.\n')
    machine.install('/usr/bin/docker', 'exit 1')
    const { stderr } = await machine.run(setup)
    assert.match(stderr, /: docker-compose \(docker-compose\)\n$/)
  })

  it('names the packages if there is no apt-get', async () => {
    const { exitCode, stderr } = await machine.run(setup)
    assert.match(stderr, /^setup: there is no apt-get here\. [^\n]*\n$/)
    assert.ok(stderr.includes(all), stderr)
    assert.equal(exitCode, 1)
  })

  it('says in one line that it needs root', async () => {
    machine.installAptGet(installing)
    const { exitCode, stderr } = await machine.run(setup, nobody)
    assert.equal(stderr, `setup: installing ${all} needs root: sudo npm run setup\n`)
    assert.equal(exitCode, 1)
    assert.deepEqual(machine.aptGetCalls, [])
  })

  it('leaves no policy behind, and says what is still missing, if apt-get fails', async () => {
    machine.installAptGet('exit 100')
    const { exitCode, stderr } = await machine.run(setup)
    assert.match(stderr, /^setup: not done; still missing: iproute2 \(ip\), /m)
    assert.equal(exitCode, 1)
    assert.equal(existsSync(machine.policyRcPath), false)
  })

  it('tries again if the first download fails', async () => {
    const failOnce = '[ -e /usr/bin/tried ] || { : > /usr/bin/tried; exit 100; }'
    machine.installAptGet(`${failOnce}\n${installing}`)
    const { exitCode, stderr } = await machine.run(setup)
    assert.match(stderr, /^setup: could not download the packages, trying again: /m)
    assert.equal(exitCode, 0)
    assert.deepEqual(
      machine.aptGetCalls.map((call) => call.split(' ')[0]),
      ['update', 'install', 'update', 'install'],
    )
  })

  it('fails if a package no longer contains what is needed', async () => {
    machine.installAptGet('')
    const { exitCode, stderr } = await machine.run(setup)
    assert.ok(stderr.endsWith(`setup: not done; still missing: ${all}\n`), stderr)
    assert.equal(exitCode, 1)
  })

  for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) {
    it(`stops apt-get on ${signal}, and leaves no policy behind`, async () => {
      machine.installAptGet(hanging)
      const child = machine.start(setup)
      const end = waitForExitAndOutput(child)
      await installs(child)
      assert.ok(existsSync(machine.policyRcPath))
      child.kill(signal)
      assert.equal((await end).exitCode, 1)
      assert.equal(existsSync(machine.policyRcPath), false)
    })
  }

  it('removes the policy left by a killed run', async () => {
    machine.installAptGet(hanging)
    const child = machine.start(setup)
    const closed = once(child, 'exit')
    await installs(child)
    child.kill('SIGKILL')
    await closed
    process.kill(Number(machine.aptGetCalls.at(-1)?.replace('pid ', '')), 'SIGKILL')
    assert.ok(existsSync(machine.policyRcPath))

    machine.installAptGet(installing)
    assert.equal((await machine.run(setup)).exitCode, 0)
    assert.equal(existsSync(machine.policyRcPath), false)
  })

  it("keeps the machine's own policy", async () => {
    machine.install('/usr/sbin/policy-rc.d', 'exit 104')
    const policy = readFileSync(machine.policyRcPath, 'utf8')
    machine.installAptGet(installing)
    const { exitCode, stderr } = await machine.run(setup)
    assert.match(
      stderr,
      /^setup: \/usr\/sbin\/policy-rc\.d of this machine decides what starts\.$/m,
    )
    assert.equal(exitCode, 0)
    assert.equal(readFileSync(machine.policyRcPath, 'utf8'), policy)
  })
})

describe('the system tier', () => {
  it('names each missing thing once, says how to get it, and runs nothing', async () => {
    const machine = new FakeUnprovisionedMachine()
    try {
      const { exitCode, stdout, stderr } = await machine.run('test/run.ts', nobody, ['--system'])
      const lines = stderr.trim().split('\n')
      assert.match(lines[0] ?? '', /^cannot test: not root, .*: sudo npm run test:system$/)
      assert.deepEqual(
        lines.slice(1),
        all.split(/(?<=\)), /).map((lack) => `cannot test: missing ${lack}: npm run setup`),
      )
      assert.equal(stdout, '')
      assert.equal(exitCode, 1)
    } finally {
      machine.remove()
    }
  })
})

/** Fails if the process ends first. The test would otherwise wait for ever. */
const installs = (child: ChildProcess): Promise<unknown> =>
  Promise.race([
    once(child.stdout ?? child, 'data'),
    once(child, 'exit').then(() => assert.fail('it ended before it installed')),
  ])

/** With these options, Node does not report root as its user. */
const nobody = ['--import', 'data:text/javascript,process.getuid = () => 65534']
