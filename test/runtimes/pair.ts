/** Provides two test machines, and the set-up steps that are common to the user guides for all container runtimes. */

import assert from 'node:assert/strict'
import type { Lab } from '../../simulations/lab/lab.ts'
import { withLab } from '../e2e/lab.ts'
import { readCodeBlockFromGuide } from './guide.ts'
import { saveImages } from './images.ts'
import { eventually, IsolatedMachine } from './machine.ts'

export type MachinePair = readonly [IsolatedMachine, IsolatedMachine]

/** The example addresses that the user guides give for seeds (bootstrap peers). */
export const seedAddressesInGuides = '10.0.1.70,10.0.1.71'

/** Runs `use` with two machines and an image archive, which `saveImages` creates from `builds`. */
export const withTwoMachines = (
  name: string,
  builds: Readonly<Record<string, string>>,
  use: (pair: MachinePair, images: string, lab: Lab) => Promise<void>,
): Promise<void> =>
  withLab(name, async (lab) => {
    const images = await saveImages(lab, builds)
    const pair: MachinePair = [
      await IsolatedMachine.bootOn(await lab.addHost()),
      await IsolatedMachine.bootOn(await lab.addHost()),
    ]
    try {
      // Start with forwarding off, as a real host does. That makes dockerd set the FORWARD policy to DROP.
      await runOnBothMachines(pair, (each) => each.sh('sysctl -w net.ipv4.ip_forward=0'))
      await use(pair, images, lab)
    } finally {
      await runOnBothMachines(pair, (each) => each.powerOff())
    }
  })

export const runOnBothMachines = <T>(
  [a, b]: MachinePair,
  step: (machine: IsolatedMachine) => Promise<T>,
): Promise<[T, T]> => Promise.all([step(a), step(b)])

export const prepareHostAsGuideDescribes = (machine: IsolatedMachine): Promise<string> =>
  machine.sh(readCodeBlockFromGuide('docs/reference/container.md', 'Prepare the host'))

/** Asserts that the containers on the two machines reach each other without source NAT. */
export async function assertContainersConnectWithoutNat(
  pair: MachinePair,
  execPrefix: string,
): Promise<void> {
  const [first, second] = await runOnBothMachines(pair, (each) =>
    containerIpv4Address(each, execPrefix),
  )
  assert.equal(await observedSourceAddress(pair[0], { exec: execPrefix, target: second }), first)
  assert.equal(await observedSourceAddress(pair[1], { exec: execPrefix, target: first }), second)
}

/**
 * Returns the source address that the web server at `target` sees. `exec` is the command prefix that runs a program in
 * the client container.
 */
export async function observedSourceAddress(
  machine: IsolatedMachine,
  { exec = '', target }: { readonly exec?: string; readonly target: string },
): Promise<string | undefined> {
  const script = `timeout 5 ${exec} busybox wget -qO- http://${target}/cgi-bin/who`
  return (await eventually(machine, script, / /)).split(' ')[1]
}

/** Returns a container's IPv4 address. */
export const containerIpv4Address = (
  machine: IsolatedMachine,
  execPrefix: string,
): Promise<string> =>
  eventually(machine, `${execPrefix} ip -4 address show eth0 | grep -oP 'inet \\K[0-9.]+'`)

/**
 * Runs `setupCommand`, and then the `starling agent` command that it prints. A user would do the same on a host
 * without systemd.
 */
export async function runSetupAndStartAgent(
  machine: IsolatedMachine,
  setupCommand: string,
): Promise<string> {
  const printed = await machine.sh(setupCommand)
  await machine.startDaemon('agent', /starling agent .*/.exec(printed)?.[0] ?? assert.fail(printed))
  await machine.sh('until [ -S /run/starling/starling.sock ]; do sleep .1; done')
  return printed
}
