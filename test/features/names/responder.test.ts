/** Tests the response to each kind of query, with a whole core behind it. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import packet, { type Packet } from 'dns-packet'
import { rcode, rcodeOf } from '../../../src/features/names/message.ts'
import { parseAddressOrThrow } from '../../core/fixtures.ts'
import { fc } from '../../seed.ts'
import {
  createDnsResponderFixture,
  fakeUpstreamResponse,
  sampleDnsNameList,
} from './responder-fixture.ts'

const reverse6 = `2.${'0.'.repeat(15)}0.2.0.0.0.0.0.0.0.1.0.0.0.0.d.f.ip6.arpa`

for (const [name, type, expected] of [
  ['db.starling.internal', 'A', ['172.20.0.2']],
  ['dB.STARLING.Internal', 'AAAA', ['fd00:10:0:20::2']],
  ['DB', 'A', ['172.20.0.2']],
  ['old.starling.internal', 'AAAA', []],
  ['old', 'AAAA', []],
  ['db.starling.internal', 'MX', []],
  ['starling.internal', 'A', []],
  ['shop.starling.internal', 'A', []],
  ['b.blog.starling.internal', 'TXT', []],
  ['blog.starling.internal', 'AAAA', []],
  ['hop.starling.internal', 'A', rcode.nxDomain],
  ['stolen.starling.internal', 'A', rcode.nxDomain],
  ['shop', 'A', 'forwarded'],
  ['2.0.20.172.in-addr.arpa', 'TXT', []],
  ['none.starling.internal', 'A', rcode.nxDomain],
  ['db old.starling.internal', 'A', rcode.nxDomain],
  ['2.0.20.172.IN-ADDR.arpa', 'PTR', ['db.starling.internal']],
  [reverse6, 'PTR', ['db.starling.internal']],
  ['9.0.20.172.in-addr.arpa', 'PTR', rcode.nxDomain],
  ['9.0.31.172.in-addr.arpa', 'PTR', 'forwarded'],
  ['none', 'A', 'forwarded'],
  ['localhost', 'A', 'forwarded'],
  ['com', 'NS', 'forwarded'],
  ['db.notstarling.internal', 'A', 'forwarded'],
] as const) {
  it(`${type} of ${name.slice(0, 30)}: ${JSON.stringify(expected)}`, async () => {
    const { ask } = createDnsResponderFixture(sampleDnsNameList)
    assert.deepEqual(await ask(name, type), expected)
    assert.deepEqual(await ask(name, type, { more: { id: 78 } }), expected, 'when it is repeated')
  })
}

it('gives each project its own answer, and no answer outlasts a change', async () => {
  const { ask, hear, containerOf } = createDnsResponderFixture(
    '172.20.0.2 db.shop\n172.20.0.3 db.blog',
  )
  const shop = { from: containerOf('shop') }
  const blog = { from: containerOf('blog') }
  assert.deepEqual(await ask('db', 'A', shop), ['172.20.0.2'])
  assert.deepEqual(await ask('db', 'A', blog), ['172.20.0.3'])
  hear('172.20.0.4 db.shop')
  assert.deepEqual(await ask('db', 'A', shop), ['172.20.0.4'])
})

it("keeps Docker from answering with another project's container", async () => {
  const { ask, hear, containerOf } = createDnsResponderFixture('')
  const name = 'db.starling.internal'
  const shop = { from: containerOf('shop', 'docker') }
  assert.equal(await ask(name, 'A', shop), rcode.nxDomain)
  containerOf('blog', 'docker', ['blog-db-1', 'db.blog'])
  assert.deepEqual(await ask(name, 'A', shop), ['255.255.255.255'])
  for (const from of [containerOf('shop'), containerOf('', 'docker')])
    assert.equal(await ask(name, 'A', { from }), rcode.nxDomain)
  hear('172.20.0.2 db.shop')
  assert.deepEqual(await ask(name, 'A', shop), ['172.20.0.2'])
})

it('names the zone in every negative answer', async () => {
  const { decoded } = createDnsResponderFixture(sampleDnsNameList)
  for (const [name, type, zone] of [
    ['none.starling.internal', 'A', 'starling.internal'],
    ['db.starling.internal', 'MX', 'starling.internal'],
    ['9.0.20.172.in-addr.arpa', 'PTR', '9.0.20.172.in-addr.arpa'],
    ['old', 'AAAA', 'old'],
  ] as const) {
    const { authorities = [] } = await decoded(name, type)
    assert.deepEqual(
      authorities.map((each) => [each.type, each.name]),
      [['SOA', zone]],
    )
  }
  assert.equal((await decoded('starling.internal', 'SOA')).answers?.[0]?.type, 'SOA')
})

it('follows the rules of EDNS', async () => {
  const { decoded } = createDnsResponderFixture(sampleDnsNameList)
  const opt = { type: 'OPT', name: '.', udpPayloadSize: 1_232 }
  const withOpts = (...additionals: object[]) =>
    decoded('db', 'A', { additionals, flags: packet.CHECKING_DISABLED } as Packet)
  const later = await withOpts({ ...opt, ednsVersion: 1 })
  assert.partialDeepStrictEqual(later, { additionals: [{ extendedRcode: 1, ednsVersion: 0 }] })
  assert.equal(later.answers?.length, 0)
  assert.partialDeepStrictEqual(await withOpts({ ...opt, flags: packet.DNSSEC_OK }), {
    flag_cd: true,
    additionals: [{ flag_do: true }],
  })
  assert.partialDeepStrictEqual(await withOpts(opt, opt), { rcode: 'FORMERR' })
})

it("refuses other hosts' containers and strangers, and answers its own host", async () => {
  const { ask, host, cluster } = createDnsResponderFixture(sampleDnsNameList)
  const ifindex = host.kernel.addLink('lo')
  host.kernel.addAddress({ ifindex, address: parseAddressOrThrow('127.0.0.1'), length: 8 })
  cluster.settle()
  assert.deepEqual(await ask('db', 'A', { from: '127.0.0.1' }), ['172.20.0.2'])
  for (const from of ['172.20.0.2', '198.51.100.7', 'fe80::1%eth0'])
    for (const name of ['db', 'example.test'])
      assert.equal(await ask(name, 'A', { from }), rcode.refused)
})

it("answers on a runtime's bridge while it is up, and on no other network of the host", async () => {
  const { ask, host, cluster } = createDnsResponderFixture(sampleDnsNameList)
  for (const [name, text] of Object.entries({ docker0: '192.168.1.1', office0: '192.168.2.1' })) {
    const ifindex = host.kernel.addLink(name)
    host.kernel.addAddress({ ifindex, address: parseAddressOrThrow(text), length: 24 })
    host.kernel.setLink(name, 'up')
    host.kernel.setCarrier(name, 'on')
  }
  cluster.settle()
  assert.deepEqual(await ask('db', 'A', { from: '192.168.1.2' }), ['172.20.0.2'])
  assert.equal(await ask('db', 'A', { from: '192.168.2.2' }), rcode.refused)
  host.kernel.setLink('docker0', 'down')
  cluster.settle()
  assert.equal(await ask('db', 'A', { from: '192.168.1.2' }), rcode.refused)
})

it('changes the order of several answers, and says if they do not fit', async () => {
  const { ask } = createDnsResponderFixture(
    Array.from({ length: 80 }, (_, at) => `172.20.0.${at + 2} web`).join('\n'),
  )
  const name = 'web.starling.internal'
  const edns = { additionals: [{ type: 'OPT', name: '.', udpPayloadSize: 4_096 }] } as Packet
  assert.equal(await ask(name), '29 in 503 bytes, and more')
  assert.equal(await ask(name, 'A', { more: edns }), '73 in 1218 bytes, and more')
  const overTcp = () => ask(name, 'A', { transport: 'tcp' })
  const first = await overTcp()
  const second = await overTcp()
  assert.equal(new Set(first as string[]).size, 80)
  assert.notDeepEqual(first, second)
})

it('waits for other nodes after a boot, but not with outside names, nor for an agent that has crashed', async () => {
  const { ask, startJoining, clock, hear, files } = createDnsResponderFixture('172.20.0.9 db')
  startJoining()
  const waiting = ask('db')
  assert.equal(await ask('example.test'), 'forwarded')
  await clock.advance(2_900)
  hear(sampleDnsNameList)
  assert.ok(files.directory.self?.isJoining)
  await clock.advance(10_100)
  assert.deepEqual(await waiting, ['172.20.0.2'])
})

it("lets no search domain complete one of the asker's names, and leaves the name as written to the LAN", async () => {
  const { ask, forwarded } = createDnsResponderFixture(sampleDnsNameList)
  for (const type of ['A', 'AAAA'] as const)
    assert.equal(await ask('old.laN', type), rcode.nxDomain)
  for (const name of ['old.lan', 'nas.laN', 'OLD.LAN']) assert.equal(await ask(name), 'forwarded')
  assert.deepEqual(
    forwarded.queries.map((each) => packet.decode(each).questions?.[0]?.name),
    ['old.lan', 'nas.laN', 'OLD.LAN'],
  )
})

it('tries each search domain that may have completed a name', async () => {
  const { responder, client, files } = createDnsResponderFixture(sampleDnsNameList)
  const searchDomains = ['example.com', 'corp.example.com']
  files.directory.load('self.json', JSON.stringify({ ...files.directory.self, searchDomains }))
  for (const name of ['old.example.coM', 'old.corp.example.coM']) {
    const query = packet.encode({ questions: [{ name, type: 'A' }] })
    const response = await responder.respond(query, client, 'udp')
    assert.equal(response && rcodeOf(response), rcode.nxDomain)
  }
})

it('forwards the root, and finds nothing under names with an empty part', async () => {
  const { responder, client, files } = createDnsResponderFixture(sampleDnsNameList)
  files.directory.load('services', '172.31.255.7 db.shop\n')
  for (const name of ['.', 'tasks', 'laN', 'starling.internal'])
    assert.ok(
      await responder.respond(packet.encode({ questions: [{ name, type: 'A' }] }), client, 'udp'),
    )
  assert.deepEqual(files.directory.services.find(''), [])
})

it('gives tasks.NAME to a public domain of that name, and else to the containers', async () => {
  const { ask, forwarded } = createDnsResponderFixture('172.20.0.2 app')
  assert.equal(await ask('tasks.app'), 'forwarded')
  assert.deepEqual(await ask('tasks.app.starling.internal'), ['172.20.0.2'])
  forwarded.response = packet.encode({ type: 'response', flags: rcode.nxDomain })
  assert.deepEqual(await ask('tasks.app'), ['172.20.0.2'])
})

it('answers no response and no scrap, and survives any bytes', async () => {
  const { ask, responder, client } = createDnsResponderFixture(sampleDnsNameList)
  assert.equal(await ask('db', 'A', { more: { type: 'response' } }), 'nothing')
  assert.equal(responder.respond(Buffer.alloc(11), client, 'udp'), undefined)
  const valid = packet.encode({ questions: [{ name: 'db.starling.internal', type: 'A' }] })
  const change = fc.tuple(fc.nat(valid.length - 1), fc.nat(255))
  await fc.assert(
    fc.asyncProperty(fc.array(change, { maxLength: 4 }), fc.nat(8), async (changes, cut) => {
      const bytes = Buffer.from(valid.subarray(0, valid.length - (cut > 4 ? cut : 0)))
      for (const [at, value] of changes) bytes[at] = value
      const response = await responder.respond(bytes, client, 'udp')
      if (response && response !== fakeUpstreamResponse)
        assert.equal(response.readUInt16BE(0), bytes.readUInt16BE(0))
    }),
    { numRuns: 5_000 },
  )
})

it('repeats labels of any bytes, which the library reads as text', async () => {
  const { responder, client } = createDnsResponderFixture(sampleDnsNameList)
  const start = packet.encode({ questions: [{ name: '.', type: 'A' }] }).subarray(0, 12)
  const end = packet.encode({ questions: [{ name: 'starling.internal', type: 'A' }] }).subarray(12)
  const byte = fc.oneof(fc.constantFrom(0, 10, 13, 46, 92, 255), fc.nat(255))
  const label = fc.array(byte, { minLength: 1, maxLength: 63, size: 'medium' })
  await fc.assert(
    fc.asyncProperty(fc.array(label, { maxLength: 3 }), async (labels) => {
      const name = Buffer.from(labels.flatMap((bytes) => [bytes.length, ...bytes]))
      const query = Buffer.concat([start, name, end])
      for (const from of [client, '198.51.100.7']) {
        const response = await responder.respond(query, from, 'udp')
        assert.deepEqual(response?.subarray(12, query.length), query.subarray(12))
      }
    }),
    { numRuns: 5_000 },
  )
})
