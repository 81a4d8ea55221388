/**
 * Implements `npm run demo`. Three hosts form a cluster, claim subnets and route traffic between their containers. Then
 * an agent crashes, and a host leaves and frees its subnet. `npm run demo -- --ui` also serves the first host's web UI
 * until Ctrl-C.
 */

import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { buildPage } from '../../packaging/page.ts'
import { type ContainerAttacher, chooseContainerAttacher } from './attachments.ts'
import { expectEqual } from './checkers.ts'
import type { Container } from './container.ts'
import { chownBuildOutputOnExit } from './dist-owner.ts'
import { PortForwarder } from './forward.ts'
import type { LabHost, LogLine } from './host.ts'
import { ip, requireRootAndIproute } from './iproute.ts'
import { Lab } from './lab.ts'
import { LabConsole } from './lab-console.ts'
import { requirePackages } from './programs.ts'
import { RouteMonitor } from './route-monitor.ts'
import { runMainWithCleanup } from './run-with-cleanup.ts'

/** The codes of the agents' log events that the demo prints. */
const shownCodes = new Set([
  ...['in-sync', 'claim-tentative', 'claim-confirmed', 'claim-lost', 'node-left', 'node-joined'],
  ...['routes-written', 'bridge-configured', 'pruned', 'peer-connected'],
])

const screen = new LabConsole()
const { values: options } = parseArgs({ options: { ui: { type: 'boolean', default: false } } })
/** The TCP port of the web UI, both in each host's namespace and on this machine. */
const uiPort = 7_880
const lab = new Lab({ name: process.env.LAB_NAME ?? 'starling-demo' })

await runMainWithCleanup(main)

async function main(): Promise<number | 'stay'> {
  chownBuildOutputOnExit()
  requireRootAndIproute()
  requirePackages(['gcc', 'libc6-dev', 'nftables'])
  await lab.up()
  // Rebuild the web UI, so that it matches the current sources.
  if (options.ui) await buildPage(join(import.meta.dirname, '../..'))
  const hosts = await formCluster()
  screen.title(
    "A container on each host gets an address of its host's subnet, and reaches the others.",
  )
  const attachments = await chooseContainerAttacher(screen)
  const containers = await demoConnectivity(hosts, attachments)
  await demoAgentCrash(hosts, containers)
  await demoHostLeaving(hosts, attachments)
  screen.title('All of it was seen.')
  if (!options.ui) return 0
  screen.title('The page stays until Ctrl-C.')
  return 'stay'
}

async function formCluster(): Promise<[LabHost, LabHost, LabHost]> {
  screen.title('Three hosts on one switch. Each agent is told one seed, and nothing else.')
  const h1 = await lab.addHost()
  const h2 = await lab.addHost()
  const h3 = await lab.addHost()
  const subnets = ['172.16.0.0/22', '172.16.4.0/22', '172.16.8.0/22']
  for (const [index, host] of [h1, h2, h3].entries()) {
    await startAgent(host, h1)
    expectEqual(await subnetOf(host), subnets[index], `${host.name}'s subnet`)
    if (options.ui && host === h1) await forwardWebUi(host)
  }
  screen.title('Every kernel has a route to every other subnet.')
  for (const host of [h1, h2, h3]) {
    await waitForConvergence(host)
    const routes = await ip(`-n ${host.namespace} route show proto 83`)
    screen.printCommand(`ip route show proto 83   # on ${host.name}`, routes)
    expectEqual((await host.routes()).length, 2, `routes on ${host.name}`)
  }
  screen.printCommand('starling status          # on h1', (await h1.cli('status')).stdout)
  return [h1, h2, h3]
}

async function forwardWebUi({ name, namespace }: LabHost): Promise<void> {
  const forward = await PortForwarder.start(namespace, uiPort, uiPort)
  screen.title(`The page of ${name}: http://127.0.0.1:${forward.port}/`)
}

async function demoConnectivity(
  hosts: readonly LabHost[],
  attachments: ContainerAttacher,
): Promise<Container[]> {
  const containers: Container[] = []
  for (const host of hosts) containers.push(await attachments.attach(host, webContainerName(host)))
  for (const from of containers) {
    for (const to of containers) {
      if (from === to) continue
      const { sent, received, medianMs } = await from.ping(to, 3)
      expectEqual(received, sent, `echoes ${from.name} -> ${to.name}`)
      screen.success(
        `${from.name} ${from.address} -> ${to.name} ${to.address}: ${received}/${sent}, ${medianMs?.toFixed(2)} ms`,
      )
    }
  }
  const [h1] = hosts
  const address = containers[2]?.address ?? ''
  for (const words of [
    ['ip', 'list'],
    ['explain', address],
  ]) {
    const command = `starling ${words.join(' ')}`
    screen.printCommand(`${command.padEnd(23)} # on h1`, (await h1?.cli(...words))?.stdout ?? '')
  }
  return containers
}

async function demoAgentCrash(
  hosts: readonly LabHost[],
  containers: readonly Container[],
): Promise<void> {
  const [h1, , h3] = hosts
  const [c1, , c3] = containers
  if (!h1 || !h3 || !c1 || !c3) throw new Error('three hosts are needed')
  screen.title("kill -9 of h3's agent: its routes are the kernel's, so traffic goes on.")
  const monitors = await Promise.all([h1, h3].map((host) => RouteMonitor.start(host.namespace)))
  const stop = await c1.startPinging(c3, 20)
  await h3.stopAgent('SIGKILL')
  screen.event('h3', 'agent killed')
  expectEqual((await h3.routes()).length, 2, 'routes on h3 without an agent')
  await c1.ping(c3, 25)
  screen.title('It is started again: the same subnet, and not one route changes.')
  await startAgent(h3, h1)
  expectEqual(await subnetOf(h3), '172.16.8.0/22', "h3's subnet after the restart")
  await waitForConvergence(h3)
  const { sent, received } = await stop()
  expectEqual(received, sent, 'echoes over kill and restart')
  screen.success(`${received} of ${sent} echoes at 20 ms arrived over kill and restart`)
  for (const monitor of monitors) {
    const changes = await monitor.stop()
    expectEqual(changes.join('; '), '', `route changes seen by ip monitor on ${monitor.namespace}`)
  }
  screen.success('ip monitor route: no change on h1 and h3')
}

async function demoHostLeaving(
  hosts: readonly LabHost[],
  attachments: ContainerAttacher,
): Promise<void> {
  const [h1, h2, h3] = hosts
  if (!h1 || !h2 || !h3) throw new Error('three hosts are needed')
  screen.title('The container on h2 ends.')
  await attachments.detach(h2, webContainerName(h2))
  const { stdout: leases } = await h2.cli('ip', 'list')
  screen.printCommand('starling ip list        # on h2', leases)
  expectEqual(leases.startsWith('nobody holds an address'), true, 'no lease is left on h2')
  screen.title('h2 leaves: its subnet is free at once, its routes vanish everywhere.')
  const before = [h1, h3].map((host) => host.logLines.length)
  const left = await h2.cli('leave')
  screen.printCommand('starling leave            # on h2', left.stdout || left.stderr)
  expectEqual(left.exitCode, 0, 'exit code of starling leave')
  expectEqual(await h2.waitForAgentExit(), 0, "exit code of h2's agent")
  expectEqual((await h2.routes()).length, 0, 'owned routes left on h2')
  for (const [index, host] of [h1, h3].entries()) {
    await host.waitForNote('routes-written', { after: before[index] ?? 0 })
    await waitForConvergence(host)
    const routes = await ip(`-n ${host.namespace} route show proto 83`)
    screen.printCommand(`ip route show proto 83   # on ${host.name}`, routes)
    expectEqual(
      routes.includes('172.16.4.0/22'),
      false,
      `the route to 172.16.4.0/22 on ${host.name}`,
    )
  }
  screen.title('The next one to join takes the free subnet.')
  const h4 = await lab.addHost()
  await startAgent(h4, h1)
  expectEqual(await subnetOf(h4), '172.16.4.0/22', "h4's subnet")
  for (const host of [h1, h3, h4]) {
    await waitForConvergence(host)
    expectEqual((await host.routes()).length, 2, `routes on ${host.name}`)
  }
}

/** Starts the agent and waits for its confirmed subnet. */
async function startAgent(host: LabHost, seed: LabHost): Promise<void> {
  const after = host.logLines.length
  if (after === 0) host.onLogLine((line) => printLogLine(host, line))
  screen.event(host.name, `starling agent --seed ${seed.address}`)
  const page = options.ui ? ['--ui-listen', `127.0.0.1:${uiPort}`] : []
  await host.startAgent(['--seed', seed.address, ...page])
  await host.waitForNote('in-sync', { after })
}

async function waitForConvergence(host: LabHost): Promise<void> {
  const { exitCode, stdout } = await host.cli('status', '--wait', '--timeout', '30')
  if (exitCode !== 0)
    throw new Error(`${host.name} did not converge:\n${stdout}\n${host.logTail()}`)
}

async function subnetOf(host: LabHost): Promise<string> {
  await waitForConvergence(host)
  const { claims } = await host.callApi('Claims')
  return claims.find(({ own }) => own)?.prefix ?? 'none'
}

function webContainerName({ name }: LabHost): string {
  return `web-${name}`
}

function printLogLine(host: LabHost, line: LogLine): void {
  if (line.level === 'exit' || line.level === 'raw') screen.event(host.name, line.msg)
  else if (line.level === 'warn' || line.level === 'error')
    screen.event(host.name, `${line.level}: ${line.msg}`)
  else if (shownCodes.has(line.code ?? '')) screen.event(host.name, line.msg)
}
