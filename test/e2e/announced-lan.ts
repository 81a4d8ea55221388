/** Plugs a host into LANs that it reaches through another host, while its agent cannot withdraw any route. */

import assert from 'node:assert/strict'
import { runShellCommand, until } from './lab.ts'
import { dualStackPoolFlags, type HostWithContainer } from './pair.ts'

/** Only a part of the second LAN is announced. */
const announced = ['10.81.0.0/24', '10.82.0.0/25', 'fd00:81::/64']

/**
 * Asserts that `near` prefers a new interface to its routes to `far`, also after it has taken them over from version
 * 0.3.0. `options` are the further flags of the agent of `near`.
 */
export async function assertConnectedNetworksWin(
  [near, far]: readonly [HostWithContainer, HostWithContainer],
  options: readonly string[] = [],
): Promise<void> {
  const { host } = near
  const routes = () => runShellCommand(host, 'ip route show proto 83; ip -6 route show proto 83')
  for (const prefix of announced) await far.host.cli('announce', prefix)
  const current = await until('the LANs are routed', async () => {
    const text = await routes()
    return text.trim().split('\n').length === 2 + announced.length && text
  })
  await host.stopAgent('SIGKILL')
  // Version 0.3.0 wrote the same routes with the scope `link` and the default metric.
  for (const line of (await host.ip('route show proto 83')).trim().split('\n')) {
    const [prefix] = line.split(' ')
    const old = line.replace(/ (metric \d+|scope link|tos 0)/g, '')
    await runShellCommand(host, `ip route del ${prefix}; ip route add ${old} proto 83 scope link`)
  }
  const stopPinging = await near.container.startPinging(far.container, 5)
  await host.startAgent(['--seed', '10.1.0.71', ...dualStackPoolFlags, ...options])
  await until('the routes are replaced', async () => (await routes()) === current)
  const { sent, received } = await stopPinging()
  assert.equal(received, sent)

  host.signalAgent('SIGSTOP')
  await runShellCommand(host, 'ip link add lan0 up type veth peer name lan1; ip link set lan1 up')
  // The kernel's own metrics, and those of DHCP clients on Ethernet and on Wi-Fi.
  for (const metric of [0, 1024, 3003]) {
    await runShellCommand(
      host,
      `set -e; ip address flush lan0 scope global
      for own in 10.81.0.5/24 10.82.0.5/24 'fd00:81::5/64 nodad'; do ip address add $own dev lan0 metric ${metric}; done`,
    )
    for (const gateway of ['10.81.0.1', '10.82.0.1', 'fd00:81::1']) {
      const family = gateway.includes(':') ? '-6' : '-4'
      await host.ip(`${family} route replace default via ${gateway} metric 9000`)
      assert.match(await host.ip(`${family} route show default metric 9000`), / dev lan0 /)
    }
    for (const neighbour of ['10.81.0.9', 'fd00:81::9'])
      assert.match(await host.ip(`route get ${neighbour}`), / dev lan0 /)
  }
  host.signalAgent('SIGCONT')
  await until('the routes are withdrawn', async () => !/10\.8[12]\.|fd00:81:/.test(await routes()))
}
