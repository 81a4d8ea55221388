/** Follows docs/guides/encryption.md with Docker, on a server and in two homes with the same private address. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeInvitation, parseInvitation } from '../../src/config/invitation.ts'
import { settingsSchema } from '../all-features.ts'
import { addNatSite, addPublicHost } from '../e2e/internet.ts'
import { until, withLab } from '../e2e/lab.ts'
import { plaintextCanary, startPlaintextDetector } from '../e2e/plaintext-detector.ts'
import { enableUfw, startDockerd } from './dockerd.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { saveImages, webImage } from './images.ts'
import { eventually, IsolatedMachine } from './machine.ts'
import {
  assertContainersConnectWithoutNat,
  containerIpv4Address,
  runSetupAndStartAgent,
} from './pair.ts'
import { assertNoPingLost } from './pings.ts'

const found = readCodeBlockFromGuide('docs/guides/encryption.md', 'Start a new cluster with it')
const runWeb = readCodeBlockFromGuide('README.md', 'Install and run', 0, { nginx: webImage })
const exec = 'docker exec web'

test('starling up --encrypt connects containers behind NAT, and the internet sees no plaintext', (t) =>
  withLab('encrypt', async (lab) => {
    const images = await saveImages(lab, {})
    await addPublicHost(lab, 1)
    for (const site of [2, 3]) await addNatSite(lab, site, 1)
    const machines = await Promise.all(lab.hosts.map((host) => IsolatedMachine.bootOn(host)))
    const [server, home, twin] = machines as [IsolatedMachine, IsolatedMachine, IsolatedMachine]
    await using _power = {
      [Symbol.asyncDispose]: async () =>
        void (await Promise.all(machines.map((each) => each.powerOff()))),
    }
    await using captured = await startPlaintextDetector(lab)
    for (const machine of machines) {
      await machine.installStarling()
      await machine.sh('sysctl -w net.ipv4.ip_forward=0')
      await enableUfw(machine)
      await startDockerd(machine, images)
    }

    const joinLine = async () => /starling up --join .*$/.exec(await server.sh(found))?.[0] ?? ''

    await t.test('containers of a home and the server reach each other', async () => {
      await runSetupAndStartAgent(server, found)
      const join = await joinLine()
      await runSetupAndStartAgent(home, join)
      await home.sh(join)
      for (const machine of [server, home]) await machine.sh(runWeb)
      await assertContainersConnectWithoutNat([home, server], exec)
    })

    await t.test('no packet is lost while the pool is widened', async () => {
      // Without this setting, the agent and its invitation must take the length from the host's state.
      await server.sh(`sed -i '/^prefixLength:/,+1d' /etc/starling/starling.yaml`)
      const inWeb = (script: string) => home.sh(`${exec} sh -c '${script}'`)
      await assertNoPingLost(inWeb, [await containerIpv4Address(server, exec)], async () => {
        for (const machine of [server, home]) await widenPool(machine)
      })
      await home.sh(runWeb.replace('--name web', '--name later'))
    })

    await t.test('another home joins in the added part, and all reach each other', async () => {
      await joinWithOlderInvitation(twin, await joinLine())
      await twin.sh(runWeb)
      assert.match(await twin.sh('starling status --wait'), / has 10\.32\.0\.0\/22/)
      await assertContainersConnectWithoutNat([twin, server], exec)
      await assertContainersConnectWithoutNat([home, twin], exec)
      assert.match(await home.sh('starling status --wait'), /encrypt +required.*behind NAT/s)
    })

    await t.test(
      'nothing leaks when Docker starts a container at a boot, before the agent',
      async () => {
        const url = `http://${await containerIpv4Address(twin, exec)}/${plaintextCanary}`
        const loop = `while :; do busybox timeout 1 busybox wget ${url}; busybox nslookup ${plaintextCanary} ${url.split('/')[2]} & busybox sleep 0.2; done`
        await home.sh(
          `docker run -d --name caller --restart always --network starling --entrypoint busybox ${webImage} sh -c '${loop}'`,
        )
        const isAnswered = () =>
          eventually(home, `docker logs --since ${new Date().toISOString()} caller 2>&1`, /404/)
        await isAnswered()
        await home.reboot()
        await enableUfw(home)
        const docker = startDockerd(home)
        await until('dockerd looks for its driver', async () =>
          /Unable to locate plugin: starling/.test(await home.readDaemonLog('dockerd')),
        )
        await runSetupAndStartAgent(home, found)
        await docker
        await isAnswered()
        assert.equal(captured.plaintextCount, 0)
      },
    )
  }))

/** These hosts have no systemd, so the test restarts the agent. */
async function widenPool(machine: IsolatedMachine): Promise<void> {
  const command = readCodeBlockFromGuide('docs/guides/pool.md', 'Widen the pool')
  assert.match(await machine.sh(command), /restart the agent, then run this command again/)
  await machine.stopDaemon('agent')
  await runSetupAndStartAgent(machine, 'starling up')
  await machine.sh(command)
}

/** Joins with the invitation as it was before the cluster encrypted, and does what `up` then advises. */
async function joinWithOlderInvitation(machine: IsolatedMachine, join: string): Promise<void> {
  const values = parseInvitation(settingsSchema, join.split(' ')[3] ?? '')
  assert.ok(typeof values === 'object')
  const older = new Map([...values].filter(([key]) => key !== 'encrypt'))
  const line = `starling up --join ${encodeInvitation(older)} --open-firewall`
  await runSetupAndStartAgent(machine, line)
  const { exitCode, stderr } = await machine.tryScript(`timeout 50 ${line}`)
  assert.equal(exitCode, 1, stderr)
  await machine.sh(
    /requires encryption.*: (starling set .*)/.exec(stderr)?.[1] ?? assert.fail(stderr),
  )
  await machine.stopDaemon('agent')
  await runSetupAndStartAgent(machine, 'starling up')
  await machine.sh('starling up --open-firewall')
}
