/** Tests, on a real kernel with a hundred ports, that new ports are found without a dump of all links. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { BridgePortReader } from '../../../src/adapters/netlink/bridge-port-reader.ts'
import { NetlinkKernel } from '../../../src/adapters/netlink/kernel.ts'
import { NetlinkRequestSocket } from '../../../src/adapters/netlink/netlink-request-socket.ts'
import { ip, makeKernelFixture, runIpBatchIgnoringErrors } from './host.ts'
import { rerunInNamespace } from './in-namespace.ts'

const macOf = (number: number): string => `02:00:00:00:00:${number.toString(16).padStart(2, '0')}`

if (await rerunInNamespace(import.meta.url))
  test('a reader follows ports that come and go, also while notifications are late', async (t) => {
    const host = await makeKernelFixture()
    const { kernel } = host
    assert.ok(kernel instanceof NetlinkKernel)
    const socket = new NetlinkRequestSocket(65_536)
    const script = ['sh', '-c', 'echo there; exec sleep 1000']
    const containers = spawn('unshare', ['--net', ...script], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    t.after(() => Promise.all([containers.kill('SIGKILL'), socket.close(), host.stop()]))
    await once(containers.stdout, 'data')
    const add = (numbers: readonly number[]) =>
      runIpBatchIgnoringErrors(
        numbers.map(
          (at) =>
            `link add v${at} master br0 type veth peer name eth${at} address ${macOf(at)} netns ${containers.pid}`,
        ),
      )
    await ip('link add br0 type bridge')
    await add(Array.from({ length: 100 }, (_, at) => at))
    await kernel.start(() => undefined)
    await kernel.dump()
    let knownLinks = kernel.knownLinks
    const reader = new BridgePortReader(socket, {
      clock: { now: () => 0 },
      knownLinks: () => knownLinks(),
    })
    const read = async (...expected: readonly number[]) => {
      const question = {
        bridge: 'br0',
        isSafeToCache: () => true,
        expectedMacs: expected.map(macOf),
      }
      return [...(await reader.read(question)).macs.values()]
    }
    assert.equal((await read()).length, 100)

    await add([100])
    await ip('link del v0')
    await until('the kernel has reported both', () =>
      knownLinks()?.every(({ name }) => name !== 'v0'),
    )
    const macs = await read()
    assert.deepEqual(
      [macs.length, macs.includes(macOf(100)), macs.includes(macOf(0))],
      [100, true, false],
    )

    const outdated = knownLinks()
    knownLinks = () => outdated
    await add([101])
    assert.equal((await read()).length, 100, 'it does not dump')
    assert.ok((await read(101)).includes(macOf(101)), 'unless an expected port is missing')
  })
