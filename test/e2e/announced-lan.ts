/** Plugs a host into LANs that it reaches through another host, while its agent cannot withdraw any route. */

import assert from 'node:assert/strict'
import { runShellCommand, until } from './lab.ts'
import type { HostWithContainer } from './pair.ts'

/** Only a part of the second LAN is announced. */
const announced = ['10.81.0.0/24', '10.82.0.0/25', 'fd00:81::/64']

/** Asserts that `near` prefers a new interface to its routes to `far`. */
export async function assertConnectedNetworksWin([near, far]: readonly [
  HostWithContainer,
  HostWithContainer,
]): Promise<void> {
  const { host } = near
  const routes = () => runShellCommand(host, 'ip route show proto 83; ip -6 route show proto 83')
  for (const prefix of announced) await far.host.cli('announce', prefix)
  await until(
    'the LANs are routed',
    async () => (await routes()).trim().split('\n').length === 2 + announced.length,
  )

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
