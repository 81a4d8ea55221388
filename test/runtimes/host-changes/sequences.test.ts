/**
 * Takes a host through drawn commands, upgrades, reboots and faults, and compares it with the host from before.
 * `SEED=100 CASES=30` draws others. Consecutive seeds take turns with the package and the image, ufw and firewalld.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LabHost } from '../../../simulations/lab/host.ts'
import type { Lab } from '../../../simulations/lab/lab.ts'
import { Random } from '../../../simulations/sim/random.ts'
import { until, withLab } from '../../e2e/lab.ts'
import { randomSeed } from '../../seed.ts'
import { DockerHost } from '../docker-host.ts'
import { firewallCommandsIn } from '../firewall-commands.ts'
import { bootWithImages, up } from '../image-host.ts'
import { saveImages } from '../images.ts'
import { mountOwnDisk } from './faults.ts'
import {
  differencesBetween,
  dropWhatTheManualAllows,
  listOpenPorts,
  takeInventory,
} from './inventory.ts'
import { plantNamesakes, removeCopies } from './look-alikes.ts'
import { type Installation, Operator, operatorsPort, pools } from './operator.ts'
import { buildPackages, findSources } from './packages.ts'

const cases = Number(process.env.CASES ?? 2)
const stepCount = 6
const clusterKey = 'ab'.repeat(32)

const sites = [
  { kind: 'image', firewall: 'firewalld' },
  { kind: 'package', firewall: 'firewalld' },
  { kind: 'image', firewall: 'ufw' },
  { kind: 'package', firewall: 'ufw' },
] as const

/** Builds the files of this version and of the latest release. */
async function buildFiles(lab: Lab): Promise<Record<Installation['kind'], string[]>> {
  const packages = await buildPackages(lab)
  const sources = await findSources()
  const images = await saveImages(lab, { 'starling:new': sources.new, 'starling:old': sources.old })
  return { package: packages, image: [images] }
}

/** Opens the operator's own port. A container cannot open the firewall, so for the image it opens all that may be needed. */
async function prepareFirewall(host: DockerHost, { kind, joinFlags }: Installation): Promise<void> {
  const ports = [operatorsPort, ...(kind === 'image' ? ['7881/tcp', '4791/udp'] : [])]
  for (const port of ports)
    await host.sh(`if systemctl is-active firewalld; then firewall-cmd --permanent --add-port=${port}
      else ufw allow ${port}; fi`)
  if (kind === 'image') {
    const flags = `${joinFlags} --pool ${pools.join()} --encrypt=on --allow-from 10.9.0.0/16`
    await host.sh('docker tag starling:new starling')
    await host.sh(firewallCommandsIn(await host.sh(`${up} ${flags} --dry-run`)))
  }
  await host.boot()
}

/** An interrupted command is repeated, unless it is the last. */
async function takeDrawnStep(operator: Operator, random: Random, isLast: boolean): Promise<void> {
  const steps = operator.hasOldVersion
    ? (['set', 'reboot', 'upgrade', 'upgrade'] as const)
    : ([
        'set',
        'set',
        'set',
        'up',
        'reboot',
        'rollback',
        'down and up',
        'interrupt',
        'interrupt',
      ] as const)
  const step = random.pick(steps)
  if (step === 'set') await operator.change(await operator.drawSetLine())
  if (step === 'up') await operator.change(operator.upLine)
  if (step === 'upgrade') await operator.upgrade()
  if (step === 'rollback') await operator.setInVain()
  if (step === 'reboot') await operator.reboot().then(() => operator.waitForAgent())
  if (step === 'down and up') {
    if (random.chance(1 / 2)) await operator.interrupt(operator.downLine)
    await operator.run(operator.downLine)
    if (random.chance(1 / 2)) await operator.interrupt(operator.upLine)
    await operator.change(operator.upLine)
  }
  if (step === 'interrupt') {
    const line = await operator.drawSetLine()
    await operator.interrupt(line)
    if (!isLast) await operator.change(line)
  }
}

/** dpkg forgets a package whose purge has run, so the operator repeats that with the script itself. */
async function purge(operator: Operator, random: Random): Promise<void> {
  const again =
    'dpkg --configure -a; dpkg --purge starling; dpkg --control new.deb; DEBIAN/postrm purge'
  if (random.chance(1 / 2)) {
    if (random.chance(1 / 2)) await operator.interrupt('dpkg --remove starling')
    await operator.run('dpkg --configure -a; apt remove -y starling')
    if (random.chance(2 / 3)) {
      await operator.run('cp /etc/starling/journal whole || touch whole')
      await operator.runWithCutJournal('apt purge -y starling', '.removed')
      return void (await operator.run(`cp whole /etc/starling/journal; ${again}`))
    }
  }
  if (random.chance(1 / 2)) await operator.interrupt('dpkg --purge starling')
  await operator.run('dpkg --configure -a; dpkg --purge starling')
}

async function runSequence(host: DockerHost, installation: Installation): Promise<void> {
  const { kind, random, log } = installation
  await prepareFirewall(host, installation)
  await plantNamesakes(host)
  const before = await takeInventory(host)
  const operator = new Operator(host, installation)
  operator.hasOldVersion = random.chance(1 / 2)
  const version = operator.hasOldVersion ? 'old' : 'new'
  await operator.run(
    kind === 'image'
      ? `docker tag starling:${version} starling`
      : `apt install -y ./${version}.deb`,
  )
  const isFirstUpInterrupted = !operator.hasOldVersion && random.chance(1 / 2)
  if (isFirstUpInterrupted) await operator.interrupt(operator.upLine)
  if (!isFirstUpInterrupted || random.chance(2 / 3)) {
    await operator.change(operator.upLine)
    for (let step = 1; step <= stepCount; step += 1)
      await takeDrawnStep(operator, random, step === stepCount)
    if (operator.hasOldVersion) await operator.upgrade()
  }

  // After a power cut, Docker keeps the empty, nameless volume of a `docker run --rm`.
  const isLeftByDocker = (line: string) =>
    /^\+ Docker [0-9a-f]{64}$/.test(line) && log.some((each) => each.includes('# power cut'))
  const assertAsBefore = async (isExpected = (_line: string) => false) => {
    let left: string[] = []
    const isAsBefore = async () => {
      const differences = differencesBetween(before, await takeInventory(host))
      left = dropWhatTheManualAllows(differences).filter(
        (line) => !isExpected(line) && !isLeftByDocker(line),
      )
      return left.length === 0
    }
    // Docker takes a moment to restore its rules after firewalld has reloaded.
    await until('the host is as before', isAsBefore, 20_000).catch(() => assert.deepEqual(left, []))
  }
  if (kind === 'package' && random.chance(1 / 2)) {
    await purge(operator, random)
    await removeCopies(host)
    for (const open of await listOpenPorts(host)) assert.deepEqual(open, [operatorsPort])
    // The purge says that the agent's rules stay until then.
    await assertAsBefore((line) => line.slice(2).startsWith('rule '))
    await operator.reboot()
    return assertAsBefore()
  }
  const down = `${operator.downLine} --delete-settings`
  if (random.chance(1 / 3)) await operator.runWithCutJournal(down)
  if (random.chance(1 / 2)) await operator.interrupt(down)
  await operator.run(down)
  await removeCopies(host)
  // The copies have kept the volumes.
  if (kind === 'image') await operator.run(down)
  const packaged = kind === 'package' ? (await host.sh('dpkg -L starling')).split('\n') : []
  // With its network, Docker also takes the bridge out of the zone to which the image's operator has bound it.
  const isBinding = (line: string) =>
    kind === 'image' && /^- rule .*firewalld.*"starling0"/.test(line)
  await assertAsBefore((line) => isBinding(line) || packaged.includes(line.split(' ')[2] ?? ''))
  // Behind ufw, the policy of FORWARD is not starling's.
  if (await host.succeeds('systemctl is-active firewalld'))
    assert.equal(await host.sh('sysctl -n net.ipv6.conf.all.forwarding'), '0')
  if (kind === 'package') assert.doesNotMatch(await host.sh('dpkg --verify starling'), /\/etc\//)
}

async function startPeer(lab: Lab): Promise<LabHost> {
  const peer = await lab.addHost()
  await peer.startAgent(['--cluster-key', clusterKey, '--pool', pools.join()])
  return peer
}

test('after any sequence of commands, a host is as it was before', (t) =>
  withLab(`host-changes-${randomSeed}`, async (lab) => {
    const files = await buildFiles(lab)
    for (let seed = randomSeed; seed < randomSeed + cases; seed += 1) {
      const { kind, firewall } = sites[seed % sites.length] ?? sites[0]
      await t.test(`SEED=${seed}: the ${kind}, behind ${firewall}`, async () => {
        const peer = await startPeer(lab)
        const labHost = await lab.addHost()
        await using _disk = await mountOwnDisk(labHost)
        const host =
          kind === 'image'
            ? await bootWithImages(labHost, files.image, firewall)
            : await DockerHost.createOn(labHost, files.package, firewall)
        const log: string[] = []
        const joinFlags = `--seed ${peer.address}:7871 --cluster-key ${clusterKey} --dns-resolver none`
        try {
          if (kind === 'package') await host.boot()
          await runSequence(host, { kind, joinFlags, random: new Random(seed), log })
        } catch (cause) {
          // The runner prints errors only after the last sequence.
          console.error([...log, String(cause)].join('\n'))
          throw cause
        } finally {
          await Promise.all([host.remove(), peer.stopAgent()])
        }
      })
    }
  }))
