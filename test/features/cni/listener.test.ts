/** Tests the CNI listener: a lease exists only if its container received the address, even if a process ends half-way. */

import assert from 'node:assert/strict'
import { mkdirSync, rmdirSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, it } from 'node:test'
import {
  CniListenerFixture,
  encodeTimestampedCniCall,
  FakePluginClient,
  until,
  uptimeMsAsString,
} from './listener-fixture.ts'
import { makeNetworkConfig } from './wire/calls.ts'

let fixture: CniListenerFixture
beforeEach(async () => {
  fixture = new CniListenerFixture()
  await fixture.open()
})
afterEach(() => fixture.remove())

const ipOf = (text = ''): string => {
  const { ips } = JSON.parse(text) as { ips?: { address: string }[] }
  return ips?.[0]?.address ?? text
}

const errorOf = (text = ''): { code: number; msg: string } =>
  JSON.parse(text) as { code: number; msg: string }

describe('an ADD', () => {
  it('is answered with its lease, and a repeated one with the same lease', async () => {
    const first = await fixture.callAndAcknowledge('ADD')
    assert.equal(first?.exitCode, 0)
    const [address = ''] = fixture.addressesLeasedTo()
    assert.equal(ipOf(first.text), `${address}/22`)
    assert.deepEqual(await fixture.callAndAcknowledge('ADD'), first)
    assert.equal(fixture.leases.length, 1)
  })

  it('is undone if the plugin ends without a receipt', async () => {
    const caller = await fixture.startCall('ADD')
    assert.equal((await caller.waitForResponse())?.exitCode, 0)
    assert.equal(fixture.addressesLeasedTo().length, 1)
    await caller.dropConnection()
    await until('it is released', () => fixture.addressesLeasedTo().length === 0)
    assert.equal(fixture.leaseTable.snapshot().leases.length, 0, 'durably')
  })

  it('is undone if the plugin ends while the disk works', async () => {
    fixture.areWritesPaused = true
    const caller = await fixture.startCall('ADD')
    await until('the disk is asked', () => fixture.commands.length === 1)
    await caller.dropConnection()
    fixture.resumeWrites()
    await until('it is released', () => fixture.commands.length === 2)
    assert.deepEqual(fixture.addressesLeasedTo(), [])
  })

  it('takes nothing from a container that already had its lease', async () => {
    await fixture.callAndAcknowledge('ADD')
    const [address] = fixture.addressesLeasedTo()
    const caller = await fixture.startCall('ADD')
    await caller.waitForResponse()
    await caller.dropConnection()
    await fixture.callAndAcknowledge('STATUS')
    assert.deepEqual(fixture.addressesLeasedTo(), [address])
  })

  it('is valid after the receipt, whenever the plugin ends', async () => {
    const caller = await fixture.startCall('ADD')
    await caller.waitForResponse()
    caller.acknowledge()
    await caller.closed
    await fixture.callAndAcknowledge('STATUS')
    assert.equal(fixture.addressesLeasedTo().length, 1)
  })

  it('is not started for a plugin that has ended', async () => {
    fixture.areWritesPaused = true
    const first = await fixture.startCall('ADD')
    await until('the disk is asked', () => fixture.commands.length === 1)
    const second = await fixture.startCall('ADD')
    await second.dropConnection()
    fixture.resumeWrites()
    await first.waitForResponse()
    first.acknowledge()
    await first.closed
    await fixture.callAndAcknowledge('STATUS')
    assert.equal(fixture.commands.length, 1)
    assert.equal(fixture.addressesLeasedTo().length, 1)
  })

  it("passes on the agent's refusal, and then holds nothing", async () => {
    const asked = (ips: string[]) =>
      fixture.callAndAcknowledge('ADD', makeNetworkConfig({ runtimeConfig: { ips } }))
    assert.equal(errorOf((await asked(['10.0.0.1']))?.text).code, 7)
    assert.equal(errorOf((await asked(['172.16.0.1']))?.text).code, 7)
    assert.equal(errorOf((await asked(['172.16.0.9/24']))?.text).code, 7)
    await fixture.callAndAcknowledge(
      'ADD',
      makeNetworkConfig({ runtimeConfig: { ips: ['172.16.0.9/22'] } }),
      {
        CNI_CONTAINERID: 'other',
      },
    )
    const taken = await asked(['172.16.0.8', '172.16.0.9'])
    assert.equal(errorOf(taken?.text).code, 11)
    assert.match(errorOf(taken?.text).msg, /172\.16\.0\.9.*other/)
    assert.deepEqual(fixture.addressesLeasedTo(), [])
    assert.equal(ipOf((await asked(['172.16.0.8']))?.text), '172.16.0.8/22')
  })

  it('of a new container with the same name gets the same address, but its own witness', async () => {
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), { STARLING_NETNS: '4:1' })
    const before = fixture.addressesLeasedTo()
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), { STARLING_NETNS: '4:2' })
    assert.deepEqual(fixture.addressesLeasedTo(), before)
    assert.equal(fixture.leases[0]?.witness.inode, '4:2')
  })

  it('of such a container is undone by itself', async () => {
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), { STARLING_NETNS: '4:1' })
    const caller = await fixture.startCall('ADD', makeNetworkConfig(), { STARLING_NETNS: '4:2' })
    await caller.waitForResponse()
    await caller.dropConnection()
    await until('it is released', () => fixture.addressesLeasedTo().length === 0)
  })

  it('that arrives before a former one was undone gets its own lease', async () => {
    const first = await fixture.startCall('ADD')
    await first.waitForResponse()
    const second = await fixture.startCall('ADD')
    await fixture.callAndAcknowledge('STATUS')
    await first.dropConnection()
    assert.equal((await second.waitForResponse())?.exitCode, 0)
    second.acknowledge()
    await second.closed
    const commands = fixture.commands.map(({ type }) => type)
    assert.deepEqual(commands, ['allocate', 'release', 'allocate'])
    assert.equal(fixture.addressesLeasedTo().length, 1)
  })

  it('lets others run meanwhile', async () => {
    const slow = await fixture.startCall('ADD')
    await slow.waitForResponse()
    // The plugin is stopped and sends nothing.
    const ask = (at: number) =>
      fixture.callAndAcknowledge('ADD', makeNetworkConfig(), { CNI_CONTAINERID: `n${at}` })
    const all: Awaited<ReturnType<typeof ask>>[] = []
    // In batches: if all came at once on a busy machine, the last ones would wait longer than a plugin does.
    while (all.length < 200) {
      const round = Array.from({ length: 20 }, (_, at) => ask(all.length + at))
      all.push(...(await Promise.all(round)))
    }
    assert.ok(all.every((answer) => answer?.exitCode === 0))
    assert.equal(new Set(all.map((answer) => ipOf(answer?.text))).size, 200)
    slow.acknowledge()
    await slow.closed
    assert.equal(fixture.leases.length, 201)
  })

  it('is undone again later if the disk refuses', async () => {
    const caller = await fixture.startCall('ADD')
    await caller.waitForResponse()
    fixture.diskError = 'ENOSPC'
    await caller.dropConnection()
    await until('it is tried', () => fixture.commands.length === 2)
    assert.equal(fixture.addressesLeasedTo().length, 1)
    fixture.diskError = undefined
    fixture.clock.advance(30_000)
    await until('it is released', () => fixture.addressesLeasedTo().length === 0)
  })
})

describe('a DEL', () => {
  it('releases the lease, and succeeds for unknown containers', async () => {
    await fixture.callAndAcknowledge('ADD')
    assert.deepEqual(await fixture.callAndAcknowledge('DEL'), { exitCode: 0, text: '' })
    assert.deepEqual(fixture.addressesLeasedTo(), [])
    assert.deepEqual(await fixture.callAndAcknowledge('DEL'), { exitCode: 0, text: '' })
  })

  it('releases only its own interface', async () => {
    await fixture.callAndAcknowledge('ADD')
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), { CNI_IFNAME: 'net1' })
    await fixture.callAndAcknowledge('DEL')
    assert.deepEqual(
      fixture.leases.map(({ attachment }) => attachment.ifname),
      ['net1'],
    )
  })

  it('after an ADD that waits for the disk cancels that ADD', async () => {
    fixture.areWritesPaused = true
    const adding = await fixture.startCall('ADD')
    await until('the disk is asked', () => fixture.commands.length === 1)
    const deleting = fixture.callAndAcknowledge('DEL')
    // The agent has read the call, which now waits for its turn.
    await fixture.callAndAcknowledge('STATUS')
    fixture.resumeWrites()
    assert.deepEqual(await deleting, { exitCode: 0, text: '' })
    assert.equal(await adding.waitForResponse(), undefined)
    assert.deepEqual(fixture.addressesLeasedTo(), [])
  })

  it('does not wait for a stopped plugin', async () => {
    const adding = await fixture.startCall('ADD')
    await adding.waitForResponse()
    assert.deepEqual(await fixture.callAndAcknowledge('DEL'), { exitCode: 0, text: '' })
    assert.deepEqual(fixture.addressesLeasedTo(), [])
    await adding.closed
  })

  it('has no answer if the disk refuses, so that its plugin keeps it', async () => {
    await fixture.callAndAcknowledge('ADD')
    fixture.diskError = 'ENOSPC'
    assert.equal(await fixture.callAndAcknowledge('DEL'), undefined)
    assert.equal(fixture.addressesLeasedTo().length, 1)
    fixture.diskError = undefined
  })

  it('is completed if its plugin has ended, unless the container was created again', async () => {
    await fixture.callAndAcknowledge('ADD')
    const dying = await fixture.startCall('DEL')
    await dying.dropConnection()
    await until('it is released', () => fixture.addressesLeasedTo().length === 0)

    await fixture.callAndAcknowledge('ADD')
    const late = new FakePluginClient(connect(fixture.socket))
    await late.send(
      encodeTimestampedCniCall('DEL', makeNetworkConfig(), {
        STARLING_UPTIME_MS: uptimeMsAsString(5_000),
      }),
    )
    await late.dropConnection()
    await fixture.callAndAcknowledge('STATUS')
    assert.equal(fixture.addressesLeasedTo().length, 1)
  })

  it('is told what is wrong with it', async () => {
    const answer = await fixture.callAndAcknowledge('DEL', makeNetworkConfig(), {
      CNI_IFNAME: undefined,
    })
    assert.equal(answer?.exitCode, 1)
    assert.equal(errorOf(answer?.text).code, 4)
  })
})

describe('a DEL that no agent answered', () => {
  const kept = (ago: number, reported: Record<string, string> = {}) =>
    encodeTimestampedCniCall('DEL', makeNetworkConfig(), {
      STARLING_UPTIME_MS: uptimeMsAsString(ago),
      ...reported,
    })

  it('is done before the next agent listens', async () => {
    await fixture.callAndAcknowledge('ADD')
    await fixture.crash()
    fixture.queueDelete('0123', kept(0))
    await fixture.open()
    assert.deepEqual(fixture.addressesLeasedTo(), [])
    assert.deepEqual(fixture.queuedDeletes, [])
  })

  it('is done before the container is created again, even while the agent runs', async () => {
    await fixture.callAndAcknowledge('ADD')
    const [former] = fixture.addressesLeasedTo()
    fixture.queueDelete('0123', kept(0))
    await fixture.callAndAcknowledge('ADD')
    assert.deepEqual(fixture.queuedDeletes, [])
    const commands = fixture.commands.map(({ type }) => type)
    assert.deepEqual(commands, ['allocate', 'release', 'allocate'])
    assert.notDeepEqual(fixture.addressesLeasedTo(), [former], 'a lease of its own')
  })

  it('is done after a while if no ADD follows', async () => {
    await fixture.callAndAcknowledge('ADD')
    fixture.queueDelete('0123', kept(0))
    fixture.clock.advance(30_000)
    await until('it is released', () => fixture.addressesLeasedTo().length === 0)
    await until('its file is gone', () => fixture.queuedDeletes.length === 0)
  })

  it('is not done if it is older than the lease, or from an earlier boot', async () => {
    await fixture.callAndAcknowledge('ADD')
    fixture.queueDelete('0123', kept(60_000))
    fixture.queueDelete('4567', kept(0, { STARLING_BOOT_ID: 'another' }))
    fixture.clock.advance(30_000)
    await until('their files are gone', () => fixture.queuedDeletes.length === 0)
    assert.equal(fixture.addressesLeasedTo().length, 1)
  })

  it('stays while the disk refuses it, and its container cannot be created meanwhile', async () => {
    await fixture.callAndAcknowledge('ADD')
    fixture.diskError = 'ENOSPC'
    fixture.queueDelete('0123', kept(0))
    const answer = await fixture.callAndAcknowledge('ADD')
    assert.equal(errorOf(answer?.text).code, 11)
    assert.match(errorOf(answer?.text).msg, /earlier DEL/)
    assert.equal(fixture.queuedDeletes.length, 1)
    const other = await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), {
      CNI_CONTAINERID: 'other',
    })
    assert.equal(errorOf(other?.text).code, 11, 'nor another one, for want of a disk')
    fixture.diskError = undefined
    assert.equal((await fixture.callAndAcknowledge('ADD'))?.exitCode, 0)
    assert.deepEqual(fixture.queuedDeletes, [])
  })

  it('does not wait for a stopped plugin', async () => {
    const adding = await fixture.startCall('ADD')
    await adding.waitForResponse()
    fixture.queueDelete('0123', kept(-15))
    assert.equal(
      (await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), { CNI_CONTAINERID: 'other' }))
        ?.exitCode,
      0,
    )
    assert.deepEqual(fixture.addressesLeasedTo(), [])
    await adding.closed
  })

  it('that is older than a running ADD is not done', async () => {
    await fixture.callAndAcknowledge('ADD')
    const adding = await fixture.startCall('ADD')
    await adding.waitForResponse()
    fixture.queueDelete('0123', kept(5_000))
    fixture.clock.advance(30_000)
    await until('its file is gone', () => fixture.queuedDeletes.length === 0)
    adding.acknowledge()
    await adding.closed
    assert.equal(fixture.addressesLeasedTo().length, 1)
  })

  it('that is invalid is removed: another command, half a body, or no end', async () => {
    fixture.queueDelete('1', encodeTimestampedCniCall('ADD'))
    fixture.queueDelete('2', encodeTimestampedCniCall('DEL').subarray(0, 40))
    fixture.queueDelete('3', Buffer.alloc(2_000_000))
    fixture.queueDelete('4', encodeTimestampedCniCall('DEL', '{'))
    fixture.clock.advance(30_000)
    await until('all are gone', () => fixture.queuedDeletes.length === 0)
    assert.deepEqual(fixture.commands, [])
  })

  it('that is longer than any real one is not done', async () => {
    await fixture.callAndAcknowledge('ADD')
    const config = `${JSON.stringify(makeNetworkConfig())}${' '.repeat(1_400_000)}`
    fixture.queueDelete('0123', encodeTimestampedCniCall('DEL', config))
    fixture.clock.advance(30_000)
    await until('its file is gone', () => fixture.queuedDeletes.length === 0)
    assert.equal(fixture.addressesLeasedTo().length, 1)
  })

  it('is done if an agent ended half-way through', async () => {
    await fixture.callAndAcknowledge('ADD')
    fixture.queueDelete('0123.taken', kept(0))
    fixture.clock.advance(30_000)
    await until('it is released', () => fixture.addressesLeasedTo().length === 0)
  })

  it('is left to its plugin if half-written, until it is very old', async () => {
    fixture.queueDelete('.0123.77', Buffer.from('x'))
    fixture.clock.advance(30_000)
    await fixture.callAndAcknowledge('ADD')
    assert.deepEqual(fixture.queuedDeletes, ['.0123.77'])
    utimesSync(join(fixture.deleteQueueDirectory, '.0123.77'), 1, 1)
    await fixture.callAndAcknowledge('ADD')
    assert.deepEqual(fixture.queuedDeletes, [])
  })

  it('is reported if it cannot be read, and blocks every ADD until then', async () => {
    writeFileSync(fixture.deleteQueueDirectory, 'no directory')
    assert.equal(await fixture.callAndAcknowledge('ADD'), undefined)
    assert.match(fixture.reportedProblems.join(), /ENOTDIR/)
    assert.deepEqual(fixture.commands, [])
  })
})

describe('CHECK, STATUS and GC', () => {
  it('CHECK compares the lease with what the runtime says', async () => {
    assert.equal(errorOf((await fixture.callAndAcknowledge('CHECK'))?.text).code, 100)
    const { text } = (await fixture.callAndAcknowledge('ADD')) ?? {}
    const prevResult = JSON.parse(text ?? '') as object
    assert.deepEqual(await fixture.callAndAcknowledge('CHECK', makeNetworkConfig({ prevResult })), {
      exitCode: 0,
      text: '',
    })
    const other = { ips: [{ address: '172.16.3.3/22' }] }
    const answer = await fixture.callAndAcknowledge(
      'CHECK',
      makeNetworkConfig({ prevResult: other }),
    )
    assert.equal(errorOf(answer?.text).code, 100)
  })

  it('CHECK and ADD handle leases that cannot be read', async () => {
    await fixture.callAndAcknowledge('ADD')
    fixture.leaseLoadError = 'damaged'
    await fixture.crash()
    await fixture.open()
    assert.deepEqual(await fixture.callAndAcknowledge('CHECK'), { exitCode: 0, text: '' })
    assert.equal(errorOf((await fixture.callAndAcknowledge('ADD'))?.text).code, 11)
    assert.equal(errorOf((await fixture.callAndAcknowledge('STATUS'))?.text).code, 50)
    assert.equal(await fixture.callAndAcknowledge('DEL'), undefined, 'its plugin keeps it')
  })

  it('STATUS is fine until the disk has not answered for a minute', async () => {
    assert.deepEqual(await fixture.callAndAcknowledge('STATUS'), { exitCode: 0, text: '' })
    fixture.areWritesPaused = true
    const adding = await fixture.startCall('ADD')
    await until('the disk is asked', () => fixture.commands.length === 1)
    fixture.expirePendingRequests()
    assert.equal(errorOf((await adding.waitForResponse())?.text).code, 11)
    assert.deepEqual(await fixture.callAndAcknowledge('STATUS'), { exitCode: 0, text: '' })
    fixture.clock.advance(59_000)
    assert.deepEqual(await fixture.callAndAcknowledge('STATUS'), { exitCode: 0, text: '' })
    fixture.clock.advance(1_000)
    assert.equal(errorOf((await fixture.callAndAcknowledge('STATUS'))?.text).code, 50)
    fixture.resumeWrites()
    assert.deepEqual(await fixture.callAndAcknowledge('STATUS'), { exitCode: 0, text: '' })
  })

  it('GC releases leases of its network that are no longer valid', async () => {
    for (const id of ['a', 'b', 'c'])
      await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), { CNI_CONTAINERID: id })
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig({ name: 'other' }), {
      CNI_CONTAINERID: 'd',
    })
    const ids = () => fixture.leases.map(({ attachment }) => attachment.id).sort()
    const later = { STARLING_UPTIME_MS: uptimeMsAsString(-1_000) }
    await fixture.callAndAcknowledge('GC', makeNetworkConfig(), later)
    assert.deepEqual(ids(), ['a', 'b', 'c', 'd'], 'nothing is said')
    const valid = [{ containerID: 'a', ifname: 'eth0' }]
    await fixture.callAndAcknowledge(
      'GC',
      makeNetworkConfig({ 'cni.dev/valid-attachments': valid }),
      later,
    )
    assert.deepEqual(ids(), ['a', 'd'])
    await fixture.callAndAcknowledge(
      'GC',
      makeNetworkConfig({ 'cni.dev/valid-attachments': null }),
      later,
    )
    assert.deepEqual(ids(), ['d'])
  })

  it('GC keeps containers whose namespace exists, and those being created', async () => {
    const path = '/proc/self/ns/net'
    const { dev, ino } = statSync(path)
    const alive = { CNI_NETNS: path, STARLING_NETNS: `${dev}:${ino}` }
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), {
      CNI_CONTAINERID: 'alive',
      ...alive,
    })
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), {
      CNI_CONTAINERID: 'reused',
      CNI_NETNS: path,
    })
    const boot = { STARLING_BOOT_ID: 'another' }
    await fixture.callAndAcknowledge('ADD', makeNetworkConfig(), {
      CNI_CONTAINERID: 'former',
      ...alive,
      ...boot,
    })
    const making = await fixture.startCall('ADD', makeNetworkConfig(), {
      CNI_CONTAINERID: 'making',
    })
    await making.waitForResponse()
    const later = { STARLING_UPTIME_MS: uptimeMsAsString(-1_000) }
    await fixture.callAndAcknowledge(
      'GC',
      makeNetworkConfig({ 'cni.dev/valid-attachments': [] }),
      later,
    )
    assert.deepEqual(
      fixture.leases.map(({ attachment }) => attachment.id),
      ['alive', 'making'],
    )
    making.acknowledge()
    await making.closed
  })
})

describe('a caller that is not the plugin', () => {
  const hostile: readonly (readonly [string, Buffer])[] = [
    ['announces 4 GiB', Buffer.alloc(4, 255)],
    ['sends more than it announced', Buffer.from([0, 0, 0, 1, 65, 65])],
    ['sends no entries', Buffer.from([0, 0, 0, 2, 65, 65])],
    ['sends an empty body', Buffer.from([0, 0, 0, 0])],
  ]
  for (const [what, bytes] of hostile) {
    it(`gets no answer if it ${what}`, async () => {
      const caller = new FakePluginClient(connect(fixture.socket))
      await caller.sendRaw(bytes)
      assert.equal(await caller.waitForResponse(), undefined)
    })
  }

  it('gets no answer if it says nothing for five seconds', async () => {
    const caller = new FakePluginClient(connect(fixture.socket))
    await caller.sendRaw(Buffer.from([0, 0]))
    await fixture.callAndAcknowledge('STATUS')
    fixture.clock.advance(5_000)
    assert.equal(await caller.waitForResponse(), undefined)
  })

  it('may send its call in any number of pieces', async () => {
    const caller = new FakePluginClient(connect(fixture.socket))
    const body = encodeTimestampedCniCall('STATUS')
    const head = Buffer.alloc(4)
    head.writeUInt32BE(body.length)
    for (const byte of Buffer.concat([head, body])) {
      await caller.sendRaw(Buffer.from([byte]))
    }
    assert.deepEqual(await caller.waitForResponse(), { exitCode: 0, text: '' })
    caller.acknowledge()
    await caller.closed
  })
})

describe('a door that cannot be opened', () => {
  it('is reported, and tried again until it opens', async () => {
    await fixture.close()
    mkdirSync(fixture.socket)
    await fixture.open()
    assert.match(fixture.reportedProblems.join(), /EADDRINUSE/)
    rmdirSync(fixture.socket)
    fixture.clock.advance(30_000)
    await until('it is over', () => fixture.reportedProblems.at(-1) === '')
    assert.equal((await fixture.callAndAcknowledge('ADD'))?.exitCode, 0)
  })
})

describe('the end of the agent', () => {
  it('waits for calls in progress, but not for stopped plugins', async () => {
    const adding = await fixture.startCall('ADD')
    await adding.waitForResponse()
    await fixture.close()
    await adding.closed
  })
})
