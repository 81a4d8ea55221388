/** Tests the socket of Docker's plugin with every call of the IPAM protocol, and with invalid calls. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { createServer, request as httpRequest, type IncomingMessage } from 'node:http'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, beforeEach, describe, test } from 'node:test'
import { until } from '../../../simulations/lab/poll.ts'
import { address } from '../../../src/core/ip/address.ts'
import type { ProblemReport } from '../../../src/core/vocabulary/event.ts'
import { serveDockerIpamPlugin } from '../../../src/features/docker/ipam-plugin.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import type { ClosableListener } from '../../../src/ports/listener.ts'
import { parsePrefixOrThrow, realClock } from '../../cli/fake-agent.ts'
import { FakeAgentControl } from './fake-operator.ts'

const directory = mkdtempSync(join(tmpdir(), 'starling-docker-'))
after(() => rmSync(directory, { recursive: true }))

const pool = '172.16.8.0/22'
const pool6 = 'fd00:10:0:1::/64'
const mac = '02:42:ac:10:08:02'
const declaredMac = '0a:00:00:00:00:01'
const declared = { name: 'shop-db-1', project: 'shop', aliases: ['db'] }
const gatewayType = { RequestAddressType: 'com.docker.network.gateway' }
const macOption = (value: string) => ({ 'com.docker.network.endpoint.macaddress': value })

let socket = ''
let sockets = 0
let hasTwin = false
let agentControl: FakeAgentControl
let listener: ClosableListener | undefined
const reports: ProblemReport[] = []
/** Nobody answers for these addresses. */
const silent = new Set<string>()

beforeEach(() => {
  sockets += 1
  socket = join(directory, `${sockets}`, 'plugins', 'starling.sock')
  agentControl = new FakeAgentControl(parsePrefixOrThrow(pool), parsePrefixOrThrow(pool6))
  reports.length = 0
  silent.clear()
})
afterEach(() => listener?.close())

async function open(clock: Clock = realClock): Promise<void> {
  listener = await serveDockerIpamPlugin({
    socket,
    agentControl,
    findUnresponsive: async (questions) =>
      questions.map(({ address }) => address).filter(({ text }) => silent.has(text)),
    findDeclared: async (each) =>
      each === declaredMac ? { workload: declared, hasTwin: async () => hasTwin } : undefined,
    clock,
    reportProblem: (report) => reports.push(report),
  })
}

interface Answer {
  readonly status: number
  readonly body: Readonly<Record<string, unknown>>
}

/** Sends a string `body` as it is, and anything else as JSON. */
function post(call: string, body: unknown = {}): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const sent = httpRequest({ socketPath: socket, path: `/${call}`, method: 'POST' }, (answer) => {
      const chunks: Buffer[] = []
      answer.on('data', (chunk: Buffer) => chunks.push(chunk))
      answer.on('end', () =>
        resolve({
          status: answer.statusCode ?? 0,
          body: JSON.parse(Buffer.concat(chunks).toString()),
        }),
      )
    })
    sent.on('error', reject)
    sent.end(typeof body === 'string' ? body : JSON.stringify(body))
  })
}

async function done(call: string, body: unknown = {}): Promise<Answer['body']> {
  const answer = await post(`IpamDriver.${call}`, body)
  assert.equal(answer.status, 200, JSON.stringify(answer.body))
  return answer.body
}

async function refused(call: string, body: unknown, why: RegExp): Promise<void> {
  const answer = await post(`IpamDriver.${call}`, body)
  assert.equal(answer.status, 500)
  assert.match(String(answer.body.Err), /^starling: /)
  assert.match(String(answer.body.Err), why)
}

const requestAddress = (options: object, rest: object = {}) =>
  done('RequestAddress', { PoolID: pool, Address: '', Options: options, ...rest })

describe('the driver', () => {
  beforeEach(() => open())

  test('sets idle connections no time limit, because dockerd cannot repeat a request', async () => {
    const answered = once(
      httpRequest({ socketPath: socket, path: '/Plugin.Activate' }).end(),
      'response',
    )
    const [answer] = (await answered) as [IncomingMessage]
    answer.resume()
    assert.equal(answer.headers.connection, 'keep-alive')
    assert.equal(answer.headers['keep-alive'], undefined)
  })

  test('describes itself, its needs and its address space', async () => {
    assert.deepEqual(await post('Plugin.Activate'), {
      status: 200,
      body: { Implements: ['IpamDriver'] },
    })
    assert.deepEqual(await done('GetCapabilities'), {
      RequiresMACAddress: true,
      RequiresRequestReplay: true,
    })
    const spaces = await done('GetDefaultAddressSpaces', '')
    assert.equal(spaces.LocalDefaultAddressSpace, spaces.GlobalDefaultAddressSpace)
  })

  test("returns the host's own subnets with their gateways, the same each time", async () => {
    const v4 = { PoolID: pool, Pool: pool, Data: { 'com.docker.network.gateway': '172.16.8.1/22' } }
    assert.deepEqual(await done('RequestPool', { Pool: pool, V6: false }), v4)
    assert.deepEqual(await done('RequestPool', { Pool: pool, Options: null, SubPool: '' }), v4)
    assert.deepEqual(await done('RequestPool', { Pool: pool6, V6: true }), {
      PoolID: pool6,
      Pool: pool6,
      Data: { 'com.docker.network.gateway': 'fd00:10:0:1::1/64' },
    })
    assert.deepEqual(await done('ReleasePool', { PoolID: pool }), {})
    assert.deepEqual(await done('ReleasePool', { PoolID: 'long ago' }), {})
    assert.deepEqual(agentControl.commands, [])
  })

  test('refuses at once what Docker would otherwise repeat for ever, and says what to do', async () => {
    await refused('RequestPool', { Pool: '' }, /starling docker network NAME/)
    await refused('RequestPool', {}, /starling docker network NAME/)
    await refused(
      'RequestPool',
      { Pool: '10.0.0.0/24' },
      /10\.0\.0\.0\/24 is not this host's subnet, which is 172\.16\.8\.0\/22, fd00.*starling docker network/,
    )
    await refused('RequestPool', { Pool: '172.16.8.0/23' }, /is not this host's subnet/)
    await refused('RequestPool', { Pool: '172.16.8.1/22' }, /is not a subnet/)
    await refused('RequestPool', { Pool: pool6, V6: false }, /not a subnet of IPv4/)
    await refused('RequestPool', { Pool: pool, V6: true }, /not a subnet of IPv6/)
    await refused('RequestPool', { Pool: pool, SubPool: '172.16.9.0/24' }, /leave --ip-range out/)
  })

  test('grants one address per MAC address, however often it is asked', async () => {
    const first = await requestAddress(macOption(mac))
    assert.deepEqual(first, { Address: '172.16.8.2/22', Data: {} })
    assert.deepEqual(await requestAddress(macOption(mac.toUpperCase())), first)
    assert.deepEqual(await requestAddress(macOption('02:42:ac:10:08:03')), {
      Address: '172.16.8.3/22',
      Data: {},
    })
    const [lease] = agentControl.leases.values()
    assert.deepEqual(lease?.attachment, { door: 'docker', network: pool, id: mac, ifname: '' })
    assert.equal(lease?.mac, mac)
  })

  test('grants one MAC address an address of each family', async () => {
    await requestAddress(macOption(mac))
    const sixth = await requestAddress(macOption(mac), { PoolID: pool6 })
    assert.deepEqual(sixth, { Address: 'fd00:10:0:1::2/64', Data: {} })
  })

  test('grants the requested address, or refuses it', async () => {
    const wanted = { Address: '172.16.8.77' }
    assert.equal((await requestAddress(macOption(mac), wanted)).Address, '172.16.8.77/22')
    assert.equal((await requestAddress(macOption(mac), wanted)).Address, '172.16.8.77/22')
    const other = { PoolID: pool, Options: macOption('02:42:ac:10:08:09'), ...wanted }
    await refused('RequestAddress', other, /172\.16\.8\.77 is taken/)
  })

  test('grants auxiliary addresses, and addresses that Docker asks for again without a MAC address', async () => {
    const auxiliary = { Address: '172.16.8.9' }
    for (const options of [{}, null])
      assert.equal((await requestAddress(options as object, auxiliary)).Address, '172.16.8.9/22')
    assert.equal(agentControl.leases.get('172.16.8.9')?.attachment.id, '172.16.8.9')
    const { Address } = await requestAddress(macOption(mac))
    const again = await requestAddress({}, { Address: String(Address).split('/')[0] })
    assert.equal(again.Address, Address)
    assert.equal(agentControl.leases.size, 2)
    await done('ReleaseAddress', { PoolID: pool, Address: '172.16.8.9' })
    assert.equal(agentControl.leases.size, 1)
  })

  test('returns the gateway whenever asked, and accepts its release', async () => {
    assert.equal((await requestAddress(gatewayType)).Address, '172.16.8.1/22')
    const named = { Address: '172.16.8.1' }
    assert.equal((await requestAddress(gatewayType, named)).Address, '172.16.8.1/22')
    const other = { PoolID: pool, Options: gatewayType, Address: '172.16.8.254' }
    await refused(
      'RequestAddress',
      other,
      /the gateway of .* is 172\.16\.8\.1: leave --gateway out/,
    )
    assert.deepEqual(await done('ReleaseAddress', { PoolID: pool, Address: '172.16.8.1' }), {})
    assert.deepEqual(agentControl.commands, [])
  })

  test('names the lease after the endpoint', async () => {
    await requestAddress({ ...macOption(mac), 'com.docker.network.endpoint.name': 'web' })
    assert.equal(agentControl.leases.get('172.16.8.2')?.name, 'web')
  })

  test('releases granted addresses, and accepts the release of others', async () => {
    await requestAddress(macOption(mac))
    for (const Address of ['172.16.8.2', '172.16.8.2', '172.16.8.200', '172.16.8.2/22'])
      assert.deepEqual(await done('ReleaseAddress', { PoolID: pool, Address }), {})
    assert.equal(agentControl.leases.size, 0)
  })

  test('never releases an address from another door', async () => {
    const attachment = { door: 'cni', network: 'pods', id: 'c1', ifname: 'eth0' } as const
    const held = address(4, parsePrefixOrThrow(pool).first + 5n)
    agentControl.leases.set(held.text, {
      attachment,
      address: held,
      subnet: parsePrefixOrThrow(pool),
      name: '',
      sinceMs: 0,
      witness: { bootId: '', path: '', inode: '' },
      seenBy: '',
      mac: '',
    })
    const release = { PoolID: pool, Address: held.text }
    await refused('ReleaseAddress', release, /172\.16\.8\.5 is not Docker's: .* by cni/)
    const other = { ...release, Options: macOption(mac) }
    await refused('RequestAddress', other, /172\.16\.8\.5 is taken/)
    assert.ok(agentControl.leases.has(held.text))
  })

  test("passes on the agent's reason for a refusal", async () => {
    agentControl.forcedResult = { ok: false, code: 'exhausted', message: 'IP allocation exhausted' }
    const asked = { PoolID: pool, Options: macOption(mac) }
    await refused('RequestAddress', asked, /IP allocation exhausted/)
  })

  test('waits for a slow disk, because Docker would not ask again', async (t) => {
    const slow = async () => ({ ok: false, code: 'leases-slow', message: 'try again' }) as const
    t.mock.method(agentControl, 'command', slow, { times: 2 })
    await done('RequestAddress', { PoolID: pool, Options: macOption(mac) })
    assert.equal(agentControl.leases.size, 1)
  })

  test('keeps no address from a subnet that was lost during the request', async () => {
    const lost = parsePrefixOrThrow('172.16.12.0/22')
    const { subnets } = agentControl
    agentControl.subnets = [...subnets, lost]
    const asked = { PoolID: lost.text, Options: macOption(mac) }
    await refused('RequestAddress', asked, /172\.16\.12\.0\/22 is not this host's subnet/)
    assert.equal(agentControl.leases.size, 0)
  })

  test('gives an address to its next container if the former one was never released', async () => {
    const wanted = { Address: '172.16.8.77' }
    await requestAddress(macOption(mac), wanted)
    const next = { PoolID: pool, Options: macOption('02:42:ac:10:08:09'), ...wanted }
    await refused('RequestAddress', next, /172\.16\.8\.77 is taken/)
    silent.add('172.16.8.77')
    assert.equal((await done('RequestAddress', next)).Address, '172.16.8.77/22')
    assert.equal(agentControl.leases.get('172.16.8.77')?.mac, '02:42:ac:10:08:09')
  })

  test('describes a declared container in its lease, and starts no second one with its MAC address', async () => {
    const { Address } = await requestAddress(macOption(declaredMac))
    const [first] = agentControl.commands
    assert.ok(first?.type === 'allocate')
    assert.deepEqual(first.request.workload, declared)
    assert.deepEqual(first.request.naming?.names, ['shop-db-1', 'db.shop'])
    const again = { PoolID: pool, Options: macOption(declaredMac) }
    await done('RequestAddress', again)
    assert.deepEqual(
      agentControl.commands.map(({ type }) => type),
      ['allocate', 'release', 'allocate'],
    )
    hasTwin = true
    await refused('RequestAddress', again, /another container runs with the MAC address/)
    silent.add(String(Address).replace(/\/.*/, ''))
    await done('RequestAddress', again)
  })

  test('recognises a call that Docker repeats without its contents', async () => {
    await requestAddress(macOption(mac))
    await refused('RequestAddress', '', /start the container again/)
    assert.deepEqual(await done('ReleaseAddress', ''), {})
    assert.equal(agentControl.leases.size, 1)
  })

  test('finishes its work before its socket closes', async () => {
    const { promise, resolve } = Promise.withResolvers<void>()
    const command = agentControl.command.bind(agentControl)
    const asked = new Promise<void>((begun) => {
      agentControl.command = async (each) => {
        begun()
        await promise
        return command(each)
      }
    })
    const answer = requestAddress(macOption(mac))
    await asked
    const closed = listener?.close()
    resolve()
    assert.equal((await answer).Address, '172.16.8.2/22')
    await closed
  })
})

describe('bad input gets an answer, and nothing is lost:', () => {
  beforeEach(() => open())

  const cases: readonly (readonly [string, string, unknown, RegExp])[] = [
    ['no JSON', 'RequestPool', '{"Pool":', /not JSON/],
    ['a list', 'RequestPool', '[]', /the request is not a JSON object/],
    ['null', 'RequestAddress', 'null', /the request is not a JSON object/],
    ['a number for a text', 'RequestPool', { Pool: 4 }, /Pool is not text/],
    ['a long text', 'RequestPool', { Pool: '1'.repeat(300) }, /Pool has more than 256/],
    [
      'a text for an object',
      'RequestAddress',
      { PoolID: pool, Options: 'x' },
      /Options is not a JSON/,
    ],
    ['no pool', 'RequestAddress', { Options: macOption(mac) }, /"" is not a subnet/],
    ['a foreign pool', 'RequestAddress', { PoolID: 'local/1' }, /"local\/1" is not a subnet/],
    ['neither MAC address nor address', 'RequestAddress', { PoolID: pool }, /neither a MAC/],
    [
      'no MAC address',
      'RequestAddress',
      { PoolID: pool, Options: macOption('x') },
      /not a MAC address/,
    ],
    ['no address', 'RequestAddress', { PoolID: pool, Address: 'a.b' }, /"a\.b" is not an address/],
    ['nothing to release', 'ReleaseAddress', { PoolID: pool }, /no address is given/],
    [
      'an address that is none',
      'ReleaseAddress',
      { PoolID: pool, Address: '1' },
      /"1" is not an add/,
    ],
    ['too much', 'RequestPool', `"${'x'.repeat(100_000)}"`, /more than 65536 bytes/],
  ]
  for (const [name, call, body, why] of cases) {
    test(name, async () => {
      await refused(call, body, why)
      assert.equal(agentControl.leases.size, 0)
      await requestAddress(macOption(mac))
    })
  }

  test('an unknown call', async () => {
    const answer = await post('NetworkDriver.Join')
    assert.deepEqual(answer, {
      status: 404,
      body: { Err: 'there is no call /NetworkDriver.Join' },
    })
  })

  test('invalid HTTP, and a caller that disconnects', async () => {
    for (const text of [
      '\0\x01\x02\r\n\r\n',
      'POST /IpamDriver.RequestPool HTTP/1.1\r\nHost: a\r\n',
    ]) {
      const connection = connect(socket)
      connection.on('error', () => {})
      connection.end(text)
      await new Promise((resolve) => connection.on('close', resolve).resume())
    }
    await requestAddress(macOption(mac))
  })
})

describe('the door', () => {
  test('is a socket for root and its group in a new directory', async () => {
    await open()
    assert.equal(statSync(socket).mode & 0o777, 0o660)
    assert.deepEqual(
      reports.map(({ active }) => active),
      [false],
    )
    await listener?.close()
    assert.ok(!existsSync(socket))
  })

  test('that cannot be opened is reported, and opened once that is possible', async () => {
    let tryAgain = (): void => {}
    const clock: Clock = {
      now: () => 0,
      schedule: (_, callback) => {
        tryAgain = callback
        return () => {}
      },
    }
    const { promise: opened, resolve } = Promise.withResolvers<void>()
    mkdirSync(join(directory, `${sockets}`))
    writeFileSync(join(socket, '..'), '')
    const push = reports.push.bind(reports)
    reports.push = (...reported) => {
      if (reported.some(({ active }) => !active)) resolve()
      return push(...reported)
    }
    await open(clock)
    assert.equal(reports.length, 1)
    assert.deepEqual([reports[0]?.code, reports[0]?.active], ['door-shut', true])
    assert.match(reports[0]?.reason ?? '', /plugins\/starling\.sock.*: set --docker-plugin/)
    rmSync(join(socket, '..'))
    tryAgain()
    await opened
    await done('GetCapabilities')
  })

  test('is taken back if another program replaces it', async (t) => {
    const checks: (() => void)[] = []
    const schedule: Clock['schedule'] = (_, callback) => {
      checks.push(callback)
      return () => {}
    }
    await open({ now: () => 0, schedule })
    const other = createServer((_, response) => response.writeHead(500).end('{}'))
    t.after(() => other.close())
    await once(other.listen(`${socket}.draft`), 'listening')
    renameSync(`${socket}.draft`, socket)
    checks[0]?.()
    await until('the check has ended', () => checks.length > 1)
    await done('GetCapabilities')
  })

  test('lets requests wait for the subnet of an agent that has just started', async () => {
    agentControl.subnets = []
    await open()
    const asked = done('RequestPool', { Pool: pool })
    agentControl.subnets = [parsePrefixOrThrow(pool)]
    assert.equal((await asked).Pool, pool)
  })

  test('stops waiting for a subnet when it closes', async () => {
    agentControl.subnets = []
    await open()
    const cutOff = refused('RequestPool', { Pool: pool }, /start the container again/)
    await post('Plugin.Activate')
    await listener?.close()
    await cutOff
  })

  test('does not wait for ever', async () => {
    agentControl.subnets = []
    let now = 0
    await open({
      now: () => now,
      schedule: (at, callback) => {
        now = at
        const immediate = setImmediate(callback)
        return () => clearImmediate(immediate)
      },
    })
    await refused('RequestPool', { Pool: pool }, /this host has no subnet yet, not 172.*status/)
  })
})
