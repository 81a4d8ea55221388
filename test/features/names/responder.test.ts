/** Tests the response to each kind of query, with a whole core behind it. */

import assert from 'node:assert/strict'
import { it } from 'node:test'
import packet, { type Packet, type RecordType } from 'dns-packet'
import fc from 'fast-check'
import type { Door } from '../../../src/core/addresses/lease.ts'
import { parseAddress } from '../../../src/core/ip/address.ts'
import { ContainerIndex } from '../../../src/features/docker/container-index.ts'
import { createPart } from '../../../src/features/names/core/names.ts'
import { dnsTable } from '../../../src/features/names/core/table.ts'
import { rcode, rcodeOf, type Transport } from '../../../src/features/names/message.ts'
import { NameResponder } from '../../../src/features/names/responder.ts'
import { FakeClock } from '../../adapters/libp2p/fake-clock.ts'
import { requestOf, textOf } from '../../core/addresses/desk.ts'
import { Table } from '../../core/agent/harness.ts'
import { claimOf, defaultPool, nodeOf, poolOf, recordOf } from '../../core/specimens.ts'

const upstream = Buffer.from('the answer of a resolver')

function serve(names: string) {
  const table = new Table()
  const pools = [defaultPool, poolOf('fd00:10::/40', 64)]
  const host = table.running(nodeOf(1), { parts: [createPart], tables: [dnsTable], pools })
  table.pass(5_000)
  let seqno = 0
  const hear = (list: string) => {
    seqno += 1
    const claims = ['172.20.0.0/22', 'fd00:10:0:20::/64'].map((text) => claimOf(text))
    const more = { pools, claims, names: list, version: { incarnation: 1, seqno } }
    host.hear(nodeOf(2).seal(recordOf(nodeOf(2), more)))
    table.settle()
  }
  hear(names)
  const containerOf = (project: string, door: Door = 'cni', names = ['client']) => {
    const attachment = { door, network: '', id: `in-${project}`, ifname: '' }
    const request = { ...requestOf('', {}), attachment, naming: { names, project } }
    const asked = host.command({ type: 'allocate', request })
    table.settle()
    return textOf(host.replies.get(asked)).split(' ')[0] ?? ''
  }
  const [clock, unnamed, view] = [new FakeClock(), new Set<string>(), host.agent.view()]
  const state = { self: view.self, ipam: view.ipam, phase: view.phase }
  const index = new ContainerIndex(({ network, addresses: [text = ''] }) =>
    network === 'starling' ? parseAddress(text) : undefined,
  )
  /** `places`: its address on each network. */
  const inDocker = (name: string, places: Readonly<Record<string, string>>) => {
    const endpoints = Object.entries(places).map(([network, address]) => {
      return {
        network,
        isDefault: network === 'bridge',
        addresses: [address],
        mac: '',
        aliases: [],
      }
    })
    index.set({
      id: name,
      name,
      project: '',
      endpoints,
      resolvers: [],
      isRunning: true,
      restarts: false,
      error: '',
    })
  }
  const responder = new NameResponder({
    view: state,
    names: view.names ?? assert.fail(),
    forwarder: { forward: async () => upstream },
    clock,
    docker: {
      get revision() {
        return index.revision
      },
      at: (address) => index.at(address),
      sideAddresses: () => [],
      isPending: (address) => unnamed.has(address),
    },
  })
  const client = containerOf('')
  const ask = async (
    name: string,
    type: RecordType = 'A',
    { from = client, transport = 'udp' as Transport, more = {} as Packet } = {},
  ) => {
    const query = packet.encode({ id: 77, questions: [{ name, type }], ...more })
    const response = await responder.respond(query, from, transport)
    if (!response || response === upstream) return response ? 'forwarded' : 'nothing'
    const { id, questions, answers = [], flag_tc: isCut } = packet.decode(response)
    assert.equal(id, more.id ?? 77)
    assert.equal(questions?.[0]?.name, name)
    if (rcodeOf(response) !== rcode.noError) return rcodeOf(response)
    const data = answers.map((answer) => ('data' in answer ? String(answer.data) : ''))
    return isCut ? `${data.length} in ${response.length} bytes, and more` : data
  }
  const decoded = async (name: string, type: RecordType, more: Packet = {}) => {
    const query = packet.encode({ questions: [{ name, type }], ...more })
    return packet.decode((await responder.respond(query, client, 'udp')) ?? assert.fail())
  }
  return {
    ask,
    decoded,
    index,
    inDocker,
    hear,
    containerOf,
    responder,
    client,
    clock,
    unnamed,
    state,
  }
}

const dual =
  '172.20.0.2,fd00:10:0:20::2 db\n172.20.0.3 old localhost com db.shop a.b.blog\n172.21.0.3 db.stolen'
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
    const { ask } = serve(dual)
    assert.deepEqual(await ask(name, type), expected)
    assert.deepEqual(await ask(name, type, { more: { id: 78 } }), expected, 'when it is repeated')
  })
}

it('gives each project its own answer, and no answer outlasts a change', async () => {
  const { ask, hear, containerOf } = serve('172.20.0.2 db.shop\n172.20.0.3 db.blog')
  const [shop, blog] = [{ from: containerOf('shop') }, { from: containerOf('blog') }]
  assert.deepEqual(await ask('db', 'A', shop), ['172.20.0.2'])
  assert.deepEqual(await ask('db', 'A', blog), ['172.20.0.3'])
  hear('172.20.0.4 db.shop')
  assert.deepEqual(await ask('db', 'A', shop), ['172.20.0.4'])
})

it("keeps Docker from answering with another project's container", async () => {
  const { ask, hear, containerOf } = serve('')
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

it("answers from the asker's own networks first, at any of its addresses", async () => {
  const { ask, containerOf, inDocker, index } = serve('172.20.0.2 web db.shop cache')
  const [web, db] = ['web.starling.internal', 'db.starling.internal']
  const leased = containerOf('shop', 'docker')
  const neighbour = containerOf('shop', 'cni')
  assert.deepEqual(await ask(web, 'A', { from: leased }), ['172.20.0.2'])
  inDocker('proxy', { backend: '192.0.2.2', starling: leased, bridge: '198.51.100.2' })
  inDocker('Web', { backend: '192.0.2.3' })
  inDocker('cache', { bridge: '198.51.100.3', other: '203.0.113.3' })
  for (const from of [leased, '192.0.2.2']) {
    assert.deepEqual(await ask(web, 'A', { from }), ['192.0.2.3'])
    assert.deepEqual(await ask(web, 'AAAA', { from }), [])
    assert.deepEqual(await ask(db, 'A', { from }), ['172.20.0.2'])
    assert.deepEqual(await ask('cache', 'A', { from }), ['172.20.0.2'])
  }
  assert.deepEqual(await ask(web, 'A', { from: neighbour }), ['172.20.0.2'])
  assert.equal(await ask(db, 'A', { from: '192.0.2.3' }), rcode.nxDomain)
  index.disconnect('Web', 'backend')
  assert.deepEqual(await ask(web, 'A', { from: leased }), ['172.20.0.2'])
  assert.equal(await ask(web, 'A', { from: '192.0.2.3' }), rcode.refused)
})

it('refuses no client about whom Docker may still tell', async () => {
  const { ask, inDocker, unnamed, clock, responder } = serve('')
  unnamed.add('192.0.2.2')
  const waiting = [ask('example.test', 'A', { from: '192.0.2.2' }), responder.admits('192.0.2.2')]
  inDocker('app', { backend: '192.0.2.2' })
  unnamed.clear()
  await clock.advance(20)
  assert.deepEqual(await Promise.all(waiting), ['forwarded', true])
})

it('names a zone above the name in every negative answer', async () => {
  const { decoded } = serve(dual)
  for (const [name, type, zone] of [
    ['none.starling.internal', 'A', 'starling.internal'],
    ['db.starling.internal', 'MX', 'starling.internal'],
    ['9.0.20.172.in-addr.arpa', 'PTR', '0.20.172.in-addr.arpa'],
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
  const { decoded } = serve(dual)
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
  const { ask } = serve(dual)
  assert.deepEqual(await ask('db', 'A', { from: '127.0.0.1' }), ['172.20.0.2'])
  for (const from of ['172.20.0.2', '198.51.100.7', 'fe80::1%eth0'])
    for (const name of ['db', 'example.test'])
      assert.equal(await ask(name, 'A', { from }), rcode.refused)
})

it('changes the order of several answers, and says if they do not fit', async () => {
  const { ask } = serve(Array.from({ length: 80 }, (_, at) => `172.20.0.${at + 2} web`).join('\n'))
  const name = 'web.starling.internal'
  const edns = { additionals: [{ type: 'OPT', name: '.', udpPayloadSize: 4_096 }] } as Packet
  assert.equal(await ask(name), '29 in 503 bytes, and more')
  assert.equal(await ask(name, 'A', { more: edns }), '73 in 1218 bytes, and more')
  const overTcp = () => ask(name, 'A', { transport: 'tcp' })
  const [first, second] = [await overTcp(), await overTcp()]
  assert.equal(new Set(first as string[]).size, 80)
  assert.notDeepEqual(first, second)
})

it("waits for a container's project, but not with names outside", async () => {
  const { ask, client, unnamed, clock, hear } = serve('')
  unnamed.add(client)
  const waiting = ask('db')
  assert.equal(await ask('example.test'), 'forwarded')
  await clock.advance(500)
  hear(dual)
  unnamed.clear()
  await clock.advance(20)
  assert.deepEqual(await waiting, ['172.20.0.2'])
})

it('waits for other nodes after a start, for three seconds', async () => {
  const { ask, state, clock, hear } = serve('172.20.0.9 db')
  state.phase = 'joining'
  const waiting = ask('db')
  await clock.advance(2_900)
  hear(dual)
  await clock.advance(100)
  assert.deepEqual(await waiting, ['172.20.0.2'])
})

it('answers no response and no scrap, and survives any bytes', async () => {
  const { ask, responder, client } = serve(dual)
  assert.equal(await ask('db', 'A', { more: { type: 'response' } }), 'nothing')
  assert.equal(responder.respond(Buffer.alloc(11), client, 'udp'), undefined)
  const valid = packet.encode({ questions: [{ name: 'db.starling.internal', type: 'A' }] })
  const change = fc.tuple(fc.nat(valid.length - 1), fc.nat(255))
  await fc.assert(
    fc.asyncProperty(fc.array(change, { maxLength: 4 }), fc.nat(8), async (changes, cut) => {
      const bytes = Buffer.from(valid.subarray(0, valid.length - (cut > 4 ? cut : 0)))
      for (const [at, value] of changes) bytes[at] = value
      const response = await responder.respond(bytes, client, 'udp')
      if (response && response !== upstream)
        assert.equal(response.readUInt16BE(0), bytes.readUInt16BE(0))
    }),
    { numRuns: 5_000 },
  )
})

it('repeats labels of any bytes, which the library reads as text', async () => {
  const { responder, client } = serve(dual)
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
