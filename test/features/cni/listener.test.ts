/** Tests the CNI listener: a lease exists only if its container received the address, even if a process ends half-way. */

import assert from 'node:assert/strict'
import { mkdirSync, rmdirSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { Caller, Office, stamped, until, uptimeMs } from './office.ts'
import { conf } from './wire/calls.ts'

let office: Office
beforeEach(async () => {
  office = new Office()
  await office.open()
})
afterEach(() => office.remove())

const ipOf = (text = ''): string => {
  const { ips } = JSON.parse(text) as { ips?: { address: string }[] }
  return ips?.[0]?.address ?? text
}

const errorOf = (text = ''): { code: number; msg: string } =>
  JSON.parse(text) as { code: number; msg: string }

describe('an ADD', () => {
  it('is answered with its lease, and a repeated one with the same lease', async () => {
    const first = await office.ask('ADD')
    assert.equal(first?.exitCode, 0)
    const [address = ''] = office.held()
    assert.equal(ipOf(first.text), `${address}/22`)
    assert.deepEqual(await office.ask('ADD'), first)
    assert.equal(office.leases.length, 1)
  })

  it('is undone if the plugin ends without a receipt', async () => {
    const caller = await office.call('ADD')
    assert.equal((await caller.answer())?.exitCode, 0)
    assert.equal(office.held().length, 1)
    await caller.die()
    await until('it is released', () => office.held().length === 0)
    assert.equal(office.table.stored().leases.length, 0, 'durably')
  })

  it('is undone if the plugin ends while the disk works', async () => {
    office.isHeld = true
    const caller = await office.call('ADD')
    await until('the disk is asked', () => office.commands.length === 1)
    await caller.die()
    office.let()
    await until('it is released', () => office.commands.length === 2)
    assert.deepEqual(office.held(), [])
  })

  it('takes nothing from a container that already had its lease', async () => {
    await office.ask('ADD')
    const [address] = office.held()
    const caller = await office.call('ADD')
    await caller.answer()
    await caller.die()
    await office.ask('STATUS')
    assert.deepEqual(office.held(), [address])
  })

  it('is valid after the receipt, whenever the plugin ends', async () => {
    const caller = await office.call('ADD')
    await caller.answer()
    caller.acknowledge()
    await caller.gone
    await office.ask('STATUS')
    assert.equal(office.held().length, 1)
  })

  it('is not started for a plugin that has ended', async () => {
    office.isHeld = true
    const first = await office.call('ADD')
    await until('the disk is asked', () => office.commands.length === 1)
    const second = await office.call('ADD')
    await second.die()
    office.let()
    await first.answer()
    first.acknowledge()
    await first.gone
    await office.ask('STATUS')
    assert.equal(office.commands.length, 1)
    assert.equal(office.held().length, 1)
  })

  it("passes on the agent's refusal, and then holds nothing", async () => {
    const asked = (ips: string[]) => office.ask('ADD', conf({ runtimeConfig: { ips } }))
    assert.equal(errorOf((await asked(['10.0.0.1']))?.text).code, 7)
    assert.equal(errorOf((await asked(['172.16.0.1']))?.text).code, 7)
    assert.equal(errorOf((await asked(['172.16.0.9/24']))?.text).code, 7)
    await office.ask('ADD', conf({ runtimeConfig: { ips: ['172.16.0.9/22'] } }), {
      CNI_CONTAINERID: 'other',
    })
    const taken = await asked(['172.16.0.8', '172.16.0.9'])
    assert.equal(errorOf(taken?.text).code, 11)
    assert.match(errorOf(taken?.text).msg, /172\.16\.0\.9.*other/)
    assert.deepEqual(office.held(), [])
    assert.equal(ipOf((await asked(['172.16.0.8']))?.text), '172.16.0.8/22')
  })

  it('of a new container with the same name gets the same address, but its own witness', async () => {
    await office.ask('ADD', conf(), { STARLING_NETNS: '4:1' })
    const before = office.held()
    await office.ask('ADD', conf(), { STARLING_NETNS: '4:2' })
    assert.deepEqual(office.held(), before)
    assert.equal(office.leases[0]?.witness.inode, '4:2')
  })

  it('of such a container is undone by itself', async () => {
    await office.ask('ADD', conf(), { STARLING_NETNS: '4:1' })
    const caller = await office.call('ADD', conf(), { STARLING_NETNS: '4:2' })
    await caller.answer()
    await caller.die()
    await until('it is released', () => office.held().length === 0)
  })

  it('that arrives before a former one was undone gets its own lease', async () => {
    const first = await office.call('ADD')
    await first.answer()
    const second = await office.call('ADD')
    await office.ask('STATUS')
    await first.die()
    assert.equal((await second.answer())?.exitCode, 0)
    second.acknowledge()
    await second.gone
    const commands = office.commands.map(({ type }) => type)
    assert.deepEqual(commands, ['allocate', 'release', 'allocate'])
    assert.equal(office.held().length, 1)
  })

  it('lets others run meanwhile', async () => {
    const slow = await office.call('ADD')
    await slow.answer()
    // The plugin is stopped and sends nothing.
    const ask = (at: number) => office.ask('ADD', conf(), { CNI_CONTAINERID: `n${at}` })
    const all: Awaited<ReturnType<typeof ask>>[] = []
    // In batches: if all came at once on a busy machine, the last ones would wait longer than a plugin does.
    while (all.length < 200) {
      const round = Array.from({ length: 20 }, (_, at) => ask(all.length + at))
      all.push(...(await Promise.all(round)))
    }
    assert.ok(all.every((answer) => answer?.exitCode === 0))
    assert.equal(new Set(all.map((answer) => ipOf(answer?.text))).size, 200)
    slow.acknowledge()
    await slow.gone
    assert.equal(office.leases.length, 201)
  })

  it('is undone again later if the disk refuses', async () => {
    const caller = await office.call('ADD')
    await caller.answer()
    office.diskError = 'ENOSPC'
    await caller.die()
    await until('it is tried', () => office.commands.length === 2)
    assert.equal(office.held().length, 1)
    office.diskError = ''
    office.clock.pass(30_000)
    await until('it is released', () => office.held().length === 0)
  })
})

describe('a DEL', () => {
  it('releases the lease, and succeeds for unknown containers', async () => {
    await office.ask('ADD')
    assert.deepEqual(await office.ask('DEL'), { exitCode: 0, text: '' })
    assert.deepEqual(office.held(), [])
    assert.deepEqual(await office.ask('DEL'), { exitCode: 0, text: '' })
  })

  it('releases only its own interface', async () => {
    await office.ask('ADD')
    await office.ask('ADD', conf(), { CNI_IFNAME: 'net1' })
    await office.ask('DEL')
    assert.deepEqual(
      office.leases.map(({ attachment }) => attachment.ifname),
      ['net1'],
    )
  })

  it('after an ADD that waits for the disk cancels that ADD', async () => {
    office.isHeld = true
    const adding = await office.call('ADD')
    await until('the disk is asked', () => office.commands.length === 1)
    const deleting = office.ask('DEL')
    // The agent has read the call, which now waits for its turn.
    await office.ask('STATUS')
    office.let()
    assert.deepEqual(await deleting, { exitCode: 0, text: '' })
    assert.equal(await adding.answer(), undefined)
    assert.deepEqual(office.held(), [])
  })

  it('does not wait for a stopped plugin', async () => {
    const adding = await office.call('ADD')
    await adding.answer()
    assert.deepEqual(await office.ask('DEL'), { exitCode: 0, text: '' })
    assert.deepEqual(office.held(), [])
    await adding.gone
  })

  it('has no answer if the disk refuses, so that its plugin keeps it', async () => {
    await office.ask('ADD')
    office.diskError = 'ENOSPC'
    assert.equal(await office.ask('DEL'), undefined)
    assert.equal(office.held().length, 1)
    office.diskError = ''
  })

  it('is completed if its plugin has ended, unless the container was created again', async () => {
    await office.ask('ADD')
    const dying = await office.call('DEL')
    await dying.die()
    await until('it is released', () => office.held().length === 0)

    await office.ask('ADD')
    const late = new Caller(connect(office.socket))
    await late.send(stamped('DEL', conf(), { STARLING_UPTIME_MS: uptimeMs(5_000) }))
    await late.die()
    await office.ask('STATUS')
    assert.equal(office.held().length, 1)
  })

  it('is told what is wrong with it', async () => {
    const answer = await office.ask('DEL', conf(), { CNI_IFNAME: undefined })
    assert.equal(answer?.exitCode, 1)
    assert.equal(errorOf(answer?.text).code, 4)
  })
})

describe('a DEL that no agent answered', () => {
  const kept = (ago: number, reported: Record<string, string> = {}) =>
    stamped('DEL', conf(), { STARLING_UPTIME_MS: uptimeMs(ago), ...reported })

  it('is done before the next agent listens', async () => {
    await office.ask('ADD')
    await office.crash()
    office.putAside('0123', kept(0))
    await office.open()
    assert.deepEqual(office.held(), [])
    assert.deepEqual(office.aside, [])
  })

  it('is done before the container is created again, even while the agent runs', async () => {
    await office.ask('ADD')
    const [former] = office.held()
    office.putAside('0123', kept(0))
    await office.ask('ADD')
    assert.deepEqual(office.aside, [])
    const commands = office.commands.map(({ type }) => type)
    assert.deepEqual(commands, ['allocate', 'release', 'allocate'])
    assert.notDeepEqual(office.held(), [former], 'a lease of its own')
  })

  it('is done after a while if no ADD follows', async () => {
    await office.ask('ADD')
    office.putAside('0123', kept(0))
    office.clock.pass(30_000)
    await until('it is released', () => office.held().length === 0)
    await until('its file is gone', () => office.aside.length === 0)
  })

  it('is not done if it is older than the lease, or from an earlier boot', async () => {
    await office.ask('ADD')
    office.putAside('0123', kept(60_000))
    office.putAside('4567', kept(0, { STARLING_BOOT_ID: 'another' }))
    office.clock.pass(30_000)
    await until('their files are gone', () => office.aside.length === 0)
    assert.equal(office.held().length, 1)
  })

  it('stays while the disk refuses it, and its container cannot be created meanwhile', async () => {
    await office.ask('ADD')
    office.diskError = 'ENOSPC'
    office.putAside('0123', kept(0))
    const answer = await office.ask('ADD')
    assert.equal(errorOf(answer?.text).code, 11)
    assert.match(errorOf(answer?.text).msg, /earlier DEL/)
    assert.equal(office.aside.length, 1)
    const other = await office.ask('ADD', conf(), { CNI_CONTAINERID: 'other' })
    assert.equal(errorOf(other?.text).code, 11, 'nor another one, for want of a disk')
    office.diskError = ''
    assert.equal((await office.ask('ADD'))?.exitCode, 0)
    assert.deepEqual(office.aside, [])
  })

  it('does not wait for a stopped plugin', async () => {
    const adding = await office.call('ADD')
    await adding.answer()
    office.putAside('0123', kept(-15))
    assert.equal((await office.ask('ADD', conf(), { CNI_CONTAINERID: 'other' }))?.exitCode, 0)
    assert.deepEqual(office.held(), [])
    await adding.gone
  })

  it('that is older than a running ADD is not done', async () => {
    await office.ask('ADD')
    const adding = await office.call('ADD')
    await adding.answer()
    office.putAside('0123', kept(5_000))
    office.clock.pass(30_000)
    await until('its file is gone', () => office.aside.length === 0)
    adding.acknowledge()
    await adding.gone
    assert.equal(office.held().length, 1)
  })

  it('that is invalid is removed: another command, half a body, or no end', async () => {
    office.putAside('1', stamped('ADD'))
    office.putAside('2', stamped('DEL').subarray(0, 40))
    office.putAside('3', Buffer.alloc(2_000_000))
    office.putAside('4', stamped('DEL', '{'))
    office.clock.pass(30_000)
    await until('all are gone', () => office.aside.length === 0)
    assert.deepEqual(office.commands, [])
  })

  it('that is longer than any real one is not done', async () => {
    await office.ask('ADD')
    const config = `${JSON.stringify(conf())}${' '.repeat(1_400_000)}`
    office.putAside('0123', stamped('DEL', config))
    office.clock.pass(30_000)
    await until('its file is gone', () => office.aside.length === 0)
    assert.equal(office.held().length, 1)
  })

  it('is done if an agent ended half-way through', async () => {
    await office.ask('ADD')
    office.putAside('0123.taken', kept(0))
    office.clock.pass(30_000)
    await until('it is released', () => office.held().length === 0)
  })

  it('is left to its plugin if half-written, until it is very old', async () => {
    office.putAside('.0123.77', Buffer.from('x'))
    office.clock.pass(30_000)
    await office.ask('ADD')
    assert.deepEqual(office.aside, ['.0123.77'])
    utimesSync(join(office.queue, '.0123.77'), 1, 1)
    await office.ask('ADD')
    assert.deepEqual(office.aside, [])
  })

  it('is reported if it cannot be read, and blocks every ADD until then', async () => {
    writeFileSync(office.queue, 'no directory')
    assert.equal(await office.ask('ADD'), undefined)
    assert.match(office.reports.join(), /ENOTDIR/)
    assert.deepEqual(office.commands, [])
  })
})

describe('CHECK, STATUS and GC', () => {
  it('CHECK compares the lease with what the runtime says', async () => {
    assert.equal(errorOf((await office.ask('CHECK'))?.text).code, 100)
    const { text } = (await office.ask('ADD')) ?? {}
    const prevResult = JSON.parse(text ?? '') as object
    assert.deepEqual(await office.ask('CHECK', conf({ prevResult })), { exitCode: 0, text: '' })
    const other = { ips: [{ address: '172.16.3.3/22' }] }
    const answer = await office.ask('CHECK', conf({ prevResult: other }))
    assert.equal(errorOf(answer?.text).code, 100)
  })

  it('CHECK and ADD handle leases that cannot be read', async () => {
    await office.ask('ADD')
    office.damage = 'damaged'
    await office.crash()
    await office.open()
    assert.deepEqual(await office.ask('CHECK'), { exitCode: 0, text: '' })
    assert.equal(errorOf((await office.ask('ADD'))?.text).code, 11)
    assert.equal(errorOf((await office.ask('STATUS'))?.text).code, 50)
    assert.equal(await office.ask('DEL'), undefined, 'its plugin keeps it')
  })

  it('STATUS is fine until the disk has not answered for a minute', async () => {
    assert.deepEqual(await office.ask('STATUS'), { exitCode: 0, text: '' })
    office.isHeld = true
    const adding = await office.call('ADD')
    await until('the disk is asked', () => office.commands.length === 1)
    office.expire()
    assert.equal(errorOf((await adding.answer())?.text).code, 11)
    assert.deepEqual(await office.ask('STATUS'), { exitCode: 0, text: '' })
    office.clock.pass(59_000)
    assert.deepEqual(await office.ask('STATUS'), { exitCode: 0, text: '' })
    office.clock.pass(1_000)
    assert.equal(errorOf((await office.ask('STATUS'))?.text).code, 50)
    office.let()
    assert.deepEqual(await office.ask('STATUS'), { exitCode: 0, text: '' })
  })

  it('GC releases leases of its network that are no longer valid', async () => {
    for (const id of ['a', 'b', 'c']) await office.ask('ADD', conf(), { CNI_CONTAINERID: id })
    await office.ask('ADD', conf({ name: 'other' }), { CNI_CONTAINERID: 'd' })
    const ids = () => office.leases.map(({ attachment }) => attachment.id).sort()
    const later = { STARLING_UPTIME_MS: uptimeMs(-1_000) }
    await office.ask('GC', conf(), later)
    assert.deepEqual(ids(), ['a', 'b', 'c', 'd'], 'nothing is said')
    const valid = [{ containerID: 'a', ifname: 'eth0' }]
    await office.ask('GC', conf({ 'cni.dev/valid-attachments': valid }), later)
    assert.deepEqual(ids(), ['a', 'd'])
    await office.ask('GC', conf({ 'cni.dev/valid-attachments': null }), later)
    assert.deepEqual(ids(), ['d'])
  })

  it('GC keeps containers whose namespace exists, and those being created', async () => {
    const path = '/proc/self/ns/net'
    const { dev, ino } = statSync(path)
    const alive = { CNI_NETNS: path, STARLING_NETNS: `${dev}:${ino}` }
    await office.ask('ADD', conf(), { CNI_CONTAINERID: 'alive', ...alive })
    await office.ask('ADD', conf(), { CNI_CONTAINERID: 'reused', CNI_NETNS: path })
    const boot = { STARLING_BOOT_ID: 'another' }
    await office.ask('ADD', conf(), { CNI_CONTAINERID: 'former', ...alive, ...boot })
    const making = await office.call('ADD', conf(), { CNI_CONTAINERID: 'making' })
    await making.answer()
    const later = { STARLING_UPTIME_MS: uptimeMs(-1_000) }
    await office.ask('GC', conf({ 'cni.dev/valid-attachments': [] }), later)
    assert.deepEqual(
      office.leases.map(({ attachment }) => attachment.id),
      ['alive', 'making'],
    )
    making.acknowledge()
    await making.gone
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
      const caller = new Caller(connect(office.socket))
      await caller.raw(bytes)
      assert.equal(await caller.answer(), undefined)
    })
  }

  it('gets no answer if it says nothing for five seconds', async () => {
    const caller = new Caller(connect(office.socket))
    await caller.raw(Buffer.from([0, 0]))
    await office.ask('STATUS')
    office.clock.pass(5_000)
    assert.equal(await caller.answer(), undefined)
  })

  it('may send its call in any number of pieces', async () => {
    const caller = new Caller(connect(office.socket))
    const body = stamped('STATUS')
    const head = Buffer.alloc(4)
    head.writeUInt32BE(body.length)
    for (const byte of Buffer.concat([head, body])) {
      await caller.raw(Buffer.from([byte]))
    }
    assert.deepEqual(await caller.answer(), { exitCode: 0, text: '' })
    caller.acknowledge()
    await caller.gone
  })
})

describe('a door that cannot be opened', () => {
  it('is reported, and tried again until it opens', async () => {
    await office.close()
    mkdirSync(office.socket)
    await office.open()
    assert.match(office.reports.join(), /EADDRINUSE/)
    rmdirSync(office.socket)
    office.clock.pass(30_000)
    await until('it is over', () => office.reports.at(-1) === '')
    assert.equal((await office.ask('ADD'))?.exitCode, 0)
  })
})

describe('the end of the agent', () => {
  it('waits for calls in progress, but not for stopped plugins', async () => {
    const adding = await office.call('ADD')
    await adding.answer()
    await office.close()
    await adding.gone
  })
})
