/** Tests that granted addresses are kept by an agent that is killed, and by one whose disk fails. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { CniRuntime } from '../../simulations/lab/cni-runtime.ts'
import type { LabHost } from '../../simulations/lab/host.ts'
import { ip } from '../../simulations/lab/iproute.ts'
import { Random } from '../../simulations/sim/random.ts'
import { type ApiClient, ApiError, connectApi } from '../../src/api/client.ts'
import { randomSeed } from '../seed.ts'
import { LoopDeviceDisk } from './disk.ts'
import {
  fetchProblems,
  routeDestinations,
  startHosts,
  until,
  waitForConvergence,
  withLab,
} from './lab.ts'

/** What a client knows about one id. Undefined: it does not know whether its last call succeeded. */
type Answer = { readonly address: string } | 'released' | undefined

const ids = 300
/** Some 550 between two kills: each id is granted and released about once, and each kill interrupts as many calls. */
const operations = 5_000
const kills = 8
const window = 64

test('kill -9 at random points of 5,000 concurrent allocates and releases loses and doubles nothing', () =>
  withLab('durable', async (lab) => {
    console.log(`SEED=${randomSeed}`)
    const random = new Random(randomSeed)
    const host = await lab.addHost()
    await host.startAgent([])
    const answered = new Map<string, Answer>()
    const busy = new Set<string>()
    let done = 0
    for (let round = 0; round <= kills; round += 1) {
      const client = await connected(host)
      await check(client, answered)
      const killAt = round === kills ? operations : done + Math.floor(operations / (kills + 1))
      let killed: Promise<unknown> | undefined
      const one = async () => {
        while (done < operations && !killed) {
          const free = Array.from({ length: ids }, (_, index) => `c${index}`).filter(
            (id) => !busy.has(id),
          )
          const id = free[Math.floor(random.next() * free.length)] ?? 'c0'
          busy.add(id)
          const before = answered.get(id)
          answered.set(id, undefined)
          done += 1
          if (done >= killAt && round < kills) killed ??= host.stopAgent('SIGKILL')
          answered.set(id, await ask(client, id, before))
          busy.delete(id)
        }
      }
      await Promise.all(Array.from({ length: window }, one))
      busy.clear()
      client.close()
      await killed
      if (round < kills) await host.startAgent([])
    }
    const client = await connected(host)
    await check(client, answered)
    client.close()
    assert.ok([...answered.values()].filter((each) => typeof each === 'object').length > 50)
  }))

async function ask(client: ApiClient, id: string, before: Answer): Promise<Answer> {
  try {
    if (typeof before === 'object') {
      await client.call('ReleaseLease', { id, address: '' }, 10_000)
      return 'released'
    }
    const request = { id, name: '', addresses: [], families: [] }
    const { leases } = await client.call('AllocateLease', request, 10_000)
    return { address: leases[0]?.address ?? '' }
  } catch (error) {
    // The agent was killed, so nobody knows whether the call succeeded.
    if (error instanceof ApiError && error.code === 'unreachable') return undefined
    if (!(error instanceof ApiError && error.code === 'leases-slow')) throw error
    // Other tests share the machine's disk, which may stall. A client then tries again.
    await sleep(100)
    return ask(client, id, before)
  }
}

async function check(client: ApiClient, answered: ReadonlyMap<string, Answer>): Promise<void> {
  const { leases } = await client.call('Leases', {}, 10_000)
  assert.equal(
    new Set(leases.map(({ address }) => address)).size,
    leases.length,
    'no address twice',
  )
  const held = new Map(leases.map(({ id, address }) => [id, address]))
  assert.equal(held.size, leases.length, 'no id twice')
  for (const [id, each] of answered) {
    if (each === undefined) continue
    assert.equal(held.get(id), each === 'released' ? undefined : each.address, id)
  }
}

/** Resolves once the agent grants addresses. */
async function connected(host: LabHost): Promise<ApiClient> {
  const client = await until('the agent answers', () =>
    connectApi(host.socket).catch(() => undefined),
  )
  await until('it has a subnet', async () => {
    const { subnets } = await client.call('Leases', {}, 10_000)
    return subnets.length > 0
  })
  return client
}

test('a disk that is full, hangs or is read-only causes errors, and routing continues', () =>
  withLab('disks', async (lab) => {
    const [h1, h2] = (await startHosts(lab, 2)) as [LabHost, LabHost]
    const h3 = await lab.addHost()
    const disk = await LoopDeviceDisk.mount(join(h3.directory, 'state'))
    try {
      await h3.startAgent(['--seed', h1.address])
      await h3.waitForNote('claim-confirmed')
      await waitForConvergence(h1, h2, h3)
      const client = await connected(h3)
      const runtime = new CniRuntime(h3)
      await runtime.install()
      try {
        const granted = (id: string): Promise<string> =>
          until(
            `${id} is granted an address`,
            async () => /^172.*/.exec(await allocate(client, id))?.[0],
          )
        const kept = await granted('kept')
        let announced = 0
        /** Routes of other nodes still arrive, and existing leases can still be read. */
        const lives = async () => {
          announced += 1
          const prefix = `10.70.${announced}.0/24`
          assert.equal((await h2.cli('announce', prefix)).exitCode, 0)
          await until('the route is there', async () =>
            (await routeDestinations(h3)).includes(prefix),
          )
          assert.equal(await allocate(client, 'kept'), kept)
        }
        /** The refusal comes while the fault lasts. ipam.test.ts checks its two seconds on a stepped clock. */
        const refuses = async (what: string) => {
          assert.match(await allocate(client, what), /^leases-(unwritable|slow)$/, what)
        }
        const works = async (id: string) => {
          await granted(id)
          await until('nothing is wrong with leases', async () =>
            [...(await fetchProblems(h3)).values()].every(
              (message) => !/lease|granted/.test(message),
            ),
          )
        }

        let more = 0
        await until('the disk is full', async () => {
          more += 1
          // SQLite frees some space in its need, so the test fills that as well.
          await disk.fill()
          return (await allocate(client, `more-${more}`)) === 'leases-unwritable'
        })
        await disk.fill()
        await refuses('full')
        await lives()
        await until('both are told', async () => {
          // A small file may fit into space that was just freed.
          await disk.fill()
          await lives()
          await allocate(client, 'full')
          const answered = await fetchProblems(h3)
          return answered.has('leases-unwritable') && answered.has('store-unwritable')
        })
        await disk.freeSpace()
        await until(
          'the agent finds the room without a request',
          async () => !(await fetchProblems(h3)).has('leases-unwritable'),
        )
        await works('after-full')

        await disk.freeze()
        const container = `${h3.namespace}-patient`
        await ip(`netns add ${container}`)
        const patient = runtime.add({
          id: 'patient',
          ifname: 'eth0',
          netns: `/run/netns/${container}`,
        })
        await refuses('frozen')
        await refuses('frozen-again')
        await lives()
        assert.match([...(await fetchProblems(h3)).keys()].join(), /leases-slow/)
        await disk.thaw()
        assert.match((await patient).ips[0]?.address ?? '', /^172/, 'a runtime tries again')
        await works('after-frozen')

        await disk.makeReadOnly()
        await refuses('read-only')
        await lives()
      } finally {
        client.close()
      }
      await h3.stopAgent()
    } finally {
      await disk.unmount()
    }
  }))

/** Returns the address, or the code of the refusal. */
async function allocate(client: ApiClient, id: string): Promise<string> {
  try {
    const request = { id, name: '', addresses: [], families: [] }
    const { leases } = await client.call('AllocateLease', request, 10_000)
    return leases[0]?.address ?? ''
  } catch (error) {
    if (error instanceof ApiError) return error.code
    throw error
  }
}
