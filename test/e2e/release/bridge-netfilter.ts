/**
 * Switches isolation on where nothing has loaded br_netfilter. bridge-netfilter.test.ts runs this file in an
 * emulated machine, whose own network namespace and /etc it changes.
 */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { existsSync, globSync } from 'node:fs'
import { test } from 'node:test'
import { executable } from '../../../simulations/lab/host.ts'
import { run, runAllowingFailure } from '../../../simulations/lab/programs.ts'
import { ApiError, withApiClient } from '../../../src/api/client.ts'
import { fetchStatus } from '../../../src/cli/session.ts'
import { defaultSocketPath } from '../../../src/config/socket-path.ts'
import { until } from '../lab.ts'

const sh = (script: string) => run(['sh', '-ec', script])
const starling = [process.execPath, executable] as const
const up = [...starling, 'up', '--isolate', '--dns=false', '--discover=false'] as const
const isLoaded = () => existsSync('/proc/sys/net/bridge')
const bootFiles = () => globSync('/etc/mod*.d/*br_netfilter*')
const loadModulesAsAtBoot = () => sh('rmmod br_netfilter; /lib/systemd/systemd-modules-load')
const doGuestsTalk = async () =>
  (await runAllowingFailure(['sh', '-c', 'ip netns exec guest1 busybox ping -c 1 -W 1 10.9.0.2']))
    .exitCode === 0

async function findWarning(): Promise<string | undefined> {
  const status = await withApiClient(defaultSocketPath, fetchStatus)
  const problem =
    status instanceof ApiError
      ? undefined
      : status.problems.find(({ code }) => code === 'lost-at-boot')
  return problem && `${problem.message} -> ${problem.mend}`
}

test('br_netfilter on a host with a bridge of guests, and a firewall that would drop their frames', async (t) => {
  await sh(`[ "$(hostname)" = emulated ]; rmmod br_netfilter || true
    ip link add guests up type bridge; ip address add 10.9.0.9/24 dev guests; iptables -P FORWARD DROP
    for n in 1 2; do
      ip netns add guest$n; ip link add port$n up master guests type veth peer name eth0 netns guest$n
      ip -n guest$n link set eth0 up; ip -n guest$n address add 10.9.0.$n/24 dev eth0
    done`)
  t.after(() => sh('nft flush ruleset; ip link delete guests'))

  await t.test(
    'up changes nothing if it cannot load it, and prints commands that work',
    async () => {
      await sh('echo install br_netfilter /bin/false > /etc/modprobe.d/ban.conf')
      const { exitCode, stderr } = await runAllowingFailure(up)
      assert.equal(exitCode, 1)
      assert.deepEqual([existsSync('/etc/starling'), bootFiles()], [false, []])
      await sh(
        `rm /etc/modprobe.d/ban.conf; ${/this command again: (.*)/.exec(stderr)?.[1] ?? assert.fail(stderr)}`,
      )
      assert.ok(isLoaded() && (await doGuestsTalk()))
      await sh(`rmmod br_netfilter; rm ${bootFiles().join(' ')}`)
    },
  )

  await t.test('up loads it now and at boot, and leaves the guests unfiltered', async () => {
    await run(up)
    assert.ok(isLoaded() && (await doGuestsTalk()))
    await loadModulesAsAtBoot()
    assert.ok(isLoaded() && (await doGuestsTalk()))
  })

  await t.test('down undoes that, but leaves the module to the guests', async () => {
    await run([...starling, 'down'])
    assert.deepEqual([isLoaded(), bootFiles(), await doGuestsTalk()], [true, [], true])
  })

  await t.test('status warns if it was loaded by hand, and set keeps it as it is', async () => {
    await sh('rmmod br_netfilter; modprobe br_netfilter')
    const agent = spawn(executable, ['agent', '--config', '/etc/starling/starling.yaml'], {
      stdio: 'ignore',
    })
    t.after(() => agent.kill())
    const slowly = { pauseMs: 1_000 }
    assert.match(
      await until('status warns', findWarning, 60_000, slowly),
      /next boot.*br_netfilter/,
    )
    await run([...starling, 'set', 'isolate=projects'])
    await until('the warning goes', async () => !(await findWarning()), 60_000, slowly)
    await loadModulesAsAtBoot()
    assert.ok(isLoaded() && !(await doGuestsTalk()))
  })

  await t.test('down unloads it if nothing can be using it, and keeps the bridges', async () => {
    await sh(
      'ip link delete port1; ip link delete port2; echo 0 | tee /proc/sys/net/bridge/bridge-nf-call-*',
    )
    await run([...starling, 'down', '--delete-settings'])
    assert.deepEqual([isLoaded(), bootFiles()], [false, []])
    assert.ok(existsSync('/sys/class/net/guests'))
  })
})
