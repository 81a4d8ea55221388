/** Tests, on a real kernel with containers behind a bridge, which addresses nobody answers for. */

import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { disabledNeighbourProxyConfig } from '../../../src/core/kernel/route.ts'
import type { KernelFixture } from '../../conformance/kernel.ts'
import { ip, makeKernelFixture, parseAddressOrThrow, runIpBatchIgnoringErrors } from './host.ts'
import { rerunInNamespace } from './in-namespace.ts'

if (await rerunInNamespace(import.meta.url)) describe('asking who answers', suite)

const bridge = 'starling0'
const gateways = { 4: '172.16.8.1', 6: 'fd00:10:0:8::1' } as const

function suite(): void {
  let host: KernelFixture
  /** The running containers, with their ports. */
  const ports = new Map<ChildProcess, string>()

  beforeEach(async () => {
    host = await makeKernelFixture()
    await host.kernel.start(() => undefined)
    const gateway = (family: 4 | 6, length: number) => ({
      address: parseAddressOrThrow(gateways[family]),
      length,
    })
    const addresses = [gateway(4, 22), gateway(6, 64)]
    const error = await host.kernel.configureBridge({
      name: bridge,
      addresses,
      former: [],
      answers: disabledNeighbourProxyConfig,
    })
    assert.equal(error, undefined)
    // All neighbours answer within a quarter of a second here.
    for (const family of ['ipv4', 'ipv6']) {
      const folder = `/proc/sys/net/${family}/neigh/${bridge}`
      writeFileSync(`${folder}/retrans_time_ms`, '250')
    }
  })
  afterEach(async () => {
    for (const child of ports.keys()) await end(child)
    await host.stop()
  })

  /** Starts a container whose addresses end in `number`, behind the port `v-NUMBER`. */
  async function container(number: number): Promise<ChildProcess> {
    const script = ['sh', '-c', 'echo there; exec sleep 1000']
    const child = spawn('unshare', ['--net', ...script], { stdio: ['ignore', 'pipe', 'inherit'] })
    ports.set(child, `v-${number}`)
    await once(child.stdout, 'data')
    await ip(`link add v-${number} type veth peer name eth0 netns ${child.pid}`)
    await ip(`link set v-${number} master ${bridge} up`)
    await inside(child, `addr add 172.16.8.${number}/22 dev eth0`)
    await inside(child, `addr add fd00:10:0:8::${number}/64 dev eth0 nodad`)
    await inside(child, 'link set eth0 up')
    return child
  }

  /** The kernel removes the links of a namespace some time after its last process, when their names may be in use again. */
  async function end(child: ChildProcess): Promise<void> {
    await runIpBatchIgnoringErrors([`link del ${ports.get(child)}`])
    ports.delete(child)
    const exited = once(child, 'exit')
    if (child.kill('SIGKILL')) await exited
  }

  /** Returns which of these addresses are silent, by their last part and family. */
  async function silent(...numbers: readonly number[]): Promise<string[]> {
    const questions = numbers.flatMap((number) => [
      {
        address: parseAddressOrThrow(`172.16.8.${number}`),
        from: parseAddressOrThrow(gateways[4]),
      },
      {
        address: parseAddressOrThrow(`fd00:10:0:8::${number}`),
        from: parseAddressOrThrow(gateways[6]),
      },
    ])
    const { silent: found } = await host.kernel.probeNeighbours(questions)
    return found.map(({ family, text }) => `${text.split(/[.:]/).at(-1)}/${family}`).sort()
  }

  test('a living container answers, paused or not, and one that is gone, down or without a port is silent', async () => {
    const all = []
    for (const number of [11, 12, 13, 14]) all.push(await container(number))
    const [, paused, down, unplugged] = all
    assert.ok(paused && down && unplugged)
    assert.deepEqual(await silent(11, 12, 13, 14), [], 'all live')
    paused.kill('SIGSTOP')
    await inside(down, 'link set eth0 down')
    await ip('link del v-14')
    assert.deepEqual(await silent(11, 12, 13, 14, 15), [
      '13/4',
      '13/6',
      '14/4',
      '14/6',
      '15/4',
      '15/6',
    ])
  })

  test('an address is silent although other packets keep the kernel looking for it', async () => {
    await container(12)
    // The entries are then never seen to fail.
    for (const family of ['ipv4', 'ipv6'])
      writeFileSync(`/proc/sys/net/${family}/neigh/${bridge}/mcast_solicit`, '1000')
    assert.deepEqual(await silent(11, 12), ['11/4', '11/6'])
  })

  test('packets to an address with a new container do not go to the former one', async () => {
    // A bridge without carrier forgets all its neighbours.
    await container(12)
    const former = await container(11)
    assert.deepEqual(await silent(11), [])
    await end(former)
    await container(11)
    const known = () => ip(`neigh show dev ${bridge} to 172.16.8.11`)
    assert.match(await known(), /lladdr/)
    await host.kernel.forgetNeighbours([
      parseAddressOrThrow('172.16.8.11'),
      parseAddressOrThrow('172.16.8.99'),
    ])
    assert.equal(await known(), '')
  })

  test('other requests do not wait until a flood of new leases has been handled', async () => {
    let forgotten = 0
    const flood = Array.from({ length: 1_000 }, async (_, at) => {
      await host.kernel.forgetNeighbours([
        parseAddressOrThrow(`172.16.${8 + (at >> 8)}.${at & 255}`),
      ])
      forgotten += 1
    })
    await host.kernel.dump()
    assert.ok(forgotten < 100, `the dump waited for ${forgotten} addresses`)
    await Promise.all(flood)
  })

  test('the last container is silent after it ends, although the bridge has no carrier', async () => {
    const last = await container(11)
    assert.deepEqual(await silent(11), [])
    await end(last)
    assert.deepEqual(await silent(11), ['11/4', '11/6'])
  })

  test('nothing is known about a bridge that is down, missing, or without a gateway of the family', async () => {
    await container(11)
    await ip(`addr del ${gateways[6]}/64 dev ${bridge}`)
    assert.deepEqual(await silent(12), ['12/4'])
    await ip(`link set ${bridge} down`)
    assert.deepEqual(await silent(12), [])
    await ip(`link del ${bridge}`)
    assert.deepEqual(await silent(12), [])
  })

  test("another link's neighbour with the address does not count", async () => {
    await container(11)
    await ip('link add other0 type bridge')
    await ip('link set other0 up')
    await ip('neigh add 172.16.8.11 dev other0 nud failed')
    await ip('neigh add 172.16.8.12 dev other0 lladdr 02:00:00:00:00:01 nud reachable')
    assert.deepEqual(await silent(11, 12), ['12/4', '12/6'])
  })
}

async function inside({ pid }: ChildProcess, command: string): Promise<void> {
  const child = spawn('nsenter', [`--net=/proc/${pid}/ns/net`, 'ip', ...command.split(' ')], {
    stdio: 'inherit',
  })
  const [code] = await once(child, 'exit')
  assert.equal(code, 0, command)
}
