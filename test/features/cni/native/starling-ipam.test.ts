/** Tests the CNI plugin alone: what it forwards, what it answers by itself, and that it always ends. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, afterEach, describe, it } from 'node:test'
import { parseRawCniCall } from '../../../../src/features/cni/wire/call.ts'
import { PluginFixture, waitForPluginToExit } from './plugin.ts'

const plugin = new PluginFixture()
after(() => plugin.remove())

const add = {
  CNI_COMMAND: 'ADD',
  CNI_CONTAINERID: 'c1',
  CNI_IFNAME: 'none0',
  CNI_NETNS: '/proc/self/ns/net',
  CNI_PATH: '/opt/cni/bin',
}
const del = { ...add, CNI_COMMAND: 'DEL' }
const config = '{"cniVersion":"1.0.0","name":"net"}'
const promptly = 1_000
const deadlineMs = 2_500

/** Plays an agent, and passes each connection to `talk`. */
const servers: Server[] = []
const sockets: Socket[] = []
async function agent(talk: (socket: Socket) => void): Promise<void> {
  const server = createServer((socket) => {
    sockets.push(socket)
    socket.on('error', () => {})
    talk(socket)
  })
  servers.push(server)
  server.listen(plugin.socket)
  await once(server, 'listening')
}
afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.destroy()
  for (const server of servers.splice(0)) {
    server.close()
    await once(server, 'close')
  }
  rmSync(plugin.deleteQueueDirectory, { recursive: true, force: true })
})

/** Resolves with the body of the call, and with what followed until the plugin had ended. */
function answering(exitCode: number, answer: string | Buffer) {
  const received = Promise.withResolvers<{ body: Buffer; receipt: string }>()
  const talk = (socket: Socket) => {
    let all = Buffer.alloc(0)
    let isAnswered = false
    const length = () => (all.length < 4 ? Number.POSITIVE_INFINITY : all.readUInt32BE() + 4)
    socket.on('data', (chunk) => {
      all = Buffer.concat([all, chunk])
      if (isAnswered || all.length < length()) return
      isAnswered = true
      socket.write(frame(exitCode, answer))
    })
    socket.on('end', () => {
      const end = length()
      received.resolve({ body: all.subarray(4, end), receipt: all.subarray(end).toString() })
    })
  }
  return { talk, heard: received.promise }
}

function frame(exitCode: number, answer: string | Buffer): Buffer {
  const head = Buffer.alloc(5)
  head.writeUInt8(exitCode)
  head.writeUInt32BE(Buffer.byteLength(answer), 1)
  return Buffer.concat([head, Buffer.from(answer)])
}

const errorIn = (stdout: string): { cniVersion: string; code: number; msg: string } =>
  JSON.parse(stdout) as { cniVersion: string; code: number; msg: string }

describe('starling-ipam with an agent', () => {
  it('sends its CNI_ variables, what it sees of the host, and stdin unchanged', async () => {
    const { talk, heard } = answering(0, '')
    await agent(talk)
    const stdin = Buffer.concat([Buffer.from(config), Buffer.from([0, 255, 10])])
    const args = 'K8S_POD_NAME=a b;IP=1.2.3.4'
    const { exitCode } = await plugin.run({ ...add, CNI_ARGS: args, HOME: '/secret' }, stdin)
    assert.equal(exitCode, 0)
    const { body } = await heard
    assert.deepEqual(body.subarray(-stdin.length), stdin)
    const entries = Object.fromEntries(parseRawCniCall(body)?.environment ?? [])
    const { STARLING_UPTIME_MS: uptime, STARLING_NETNS: inode, ...others } = entries
    const { dev, ino } = statSync('/proc/self/ns/net')
    assert.equal(inode, `${dev}:${ino}`)
    const now = Number(readFileSync('/proc/uptime', 'latin1').split(' ')[0]) * 1_000
    assert.ok(Math.abs(now - Number(uptime)) < 1_000, uptime)
    assert.deepEqual(others, {
      ...add,
      CNI_ARGS: args,
      STARLING_PROTOCOL: '1',
      STARLING_BOOT_ID: readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim(),
    })
  })

  it("says when a namespace's process started", async () => {
    const { talk, heard } = answering(0, '')
    await agent(talk)
    await plugin.run({ ...add, CNI_NETNS: `/proc/${process.pid}/ns/net` }, config)
    const stat = readFileSync(`/proc/${process.pid}/stat`, 'latin1')
    const start = stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]
    assert.equal(
      parseRawCniCall((await heard).body)?.environment.get('STARLING_NETNS_START'),
      start,
    )
  })

  it('prints the answer unchanged, exits with its code, and confirms it', async () => {
    for (const [code, answer] of [
      [0, '{"a":1}\n'],
      [1, '{"code":7}\n'],
      [0, Buffer.alloc(900_000, 'x')],
    ] as const) {
      const { talk, heard } = answering(code, answer)
      await agent(talk)
      const { exitCode, stdout, stderr } = await plugin.run(add, config)
      assert.equal(exitCode, code)
      assert.ok(stdout === answer.toString())
      assert.equal(stderr, '')
      assert.equal((await heard).receipt, 'k')
      servers.pop()?.close()
    }
  })

  it('sends a configuration of 1 MiB, and refuses a longer one', async () => {
    const { talk, heard } = answering(0, '')
    await agent(talk)
    const most = Buffer.alloc(1 << 20, ' ')
    assert.equal((await plugin.run(add, most)).exitCode, 0)
    assert.ok((await heard).body.length > most.length)
    const { exitCode, stdout } = await plugin.run(add, Buffer.concat([most, Buffer.from(' ')]))
    assert.equal(exitCode, 1)
    assert.equal(errorIn(stdout).code, 5)
  })

  it('sends no receipt, and exits with 1, if nobody reads its stdout', async () => {
    const { talk, heard } = answering(0, Buffer.alloc(200_000, 'x'))
    await agent(talk)
    const child = plugin.start(add)
    child.stdout?.destroy()
    child.stdin?.end(config)
    const [exitCode] = (await once(child, 'exit')) as [number]
    assert.equal(exitCode, 1)
    assert.equal((await heard).receipt, '')
  })

  it('sends nothing if its stdout was closed from the start', async () => {
    let calls = 0
    await agent(() => {
      calls += 1
    })
    const env = { ...add, STARLING_CNI_SOCKET: plugin.socket }
    const child = spawn('sh', ['-c', `exec ${plugin.program} >&-`], { env, stdio: 'pipe' })
    child.stdin.end(config)
    assert.equal((await waitForPluginToExit(child)).exitCode, 1)
    assert.equal(calls, 0)
  })

  it('finds the socket through the file beside it, and prefers the environment', async () => {
    const { talk, heard } = answering(0, 'here')
    await agent(talk)
    const program = join(plugin.directory, 'elsewhere')
    symlinkSync(plugin.program, program)
    const copy = join(plugin.directory, 'copy')
    writeFileSync(copy, readFileSync(plugin.program), { mode: 0o755 })
    writeFileSync(`${copy}.socket`, `${plugin.socket}\n`)
    const { stdout } = await plugin.run({ ...add, STARLING_CNI_SOCKET: '' }, config, copy)
    assert.equal(stdout, 'here')
    await heard
    const other = { ...add, STARLING_CNI_SOCKET: join(plugin.directory, 'none.sock') }
    assert.equal(errorIn((await plugin.run(other, config, copy)).stdout).code, 11)
    rmSync(`${copy}.socket`)
    rmSync(program)
  })
})

describe('starling-ipam without an agent', () => {
  it('keeps no DEL of the step that adds the resolver, which would take the place of the real one', async () => {
    const { exitCode, stdout } = await plugin.run(del, '{"name":"net","addsDns":true}')
    assert.deepEqual([exitCode, stdout, existsSync(plugin.deleteQueueDirectory)], [0, '', false])
  })

  it('answers VERSION without reading stdin', async () => {
    const child = plugin.start({ CNI_COMMAND: 'VERSION' })
    const { exitCode, stdout, ms } = await waitForPluginToExit(child)
    assert.equal(exitCode, 0)
    assert.ok(ms < promptly)
    const { supportedVersions } = JSON.parse(stdout) as { supportedVersions: string[] }
    const all = ['0.1.0', '0.2.0', '0.3.0', '0.3.1', '0.4.0', '1.0.0', '1.1.0']
    assert.deepEqual(supportedVersions, all)
  })

  it('describes itself if no command is given', async () => {
    const { exitCode, stdout, stderr } = await plugin.run({})
    assert.equal(exitCode, 0)
    assert.equal(stdout, '')
    assert.match(stderr, /^starling-ipam: gives containers addresses/)
  })

  const cases = [
    ['ADD', 1, 11],
    ['GC', 1, 11],
    // An agent has a minute to restart.
    ['STATUS', 0, undefined],
    ['CHECK', 0, undefined],
    ['DEL', 0, undefined],
    ['GET', 1, 4],
    ['ADD DEL', 1, 4],
  ] as const
  for (const [command, code, error] of cases) {
    it(`answers ${command} at once: exit code ${code}, error ${error ?? 'none'}`, async () => {
      const { exitCode, stdout, stderr, ms } = await plugin.run(
        { ...add, CNI_COMMAND: command },
        config,
      )
      assert.equal(exitCode, code)
      assert.equal(stdout === '' ? undefined : errorIn(stdout).code, error)
      assert.equal(stderr, '')
      assert.ok(ms < promptly, `${ms} ms`)
    })
  }

  it('fails STATUS if nobody has answered for a minute, or no agent ever ran', async () => {
    const status = (env = {}) => plugin.run({ ...add, CNI_COMMAND: 'STATUS', ...env }, config)
    const count = join(plugin.directory, 'unanswered')
    const old = Date.now() / 1_000 - 61
    assert.equal((await status()).exitCode, 0)
    utimesSync(count, old, old)
    const { exitCode, stdout } = await status()
    assert.deepEqual([exitCode, errorIn(stdout).code], [1, 50])
    const { talk } = answering(0, '')
    await agent(talk)
    assert.equal((await status()).exitCode, 0)
    assert.ok(!existsSync(count), 'it begins anew')
    const absent = { STARLING_CNI_SOCKET: join(plugin.directory, 'none', 'cni.sock') }
    assert.equal((await status(absent)).exitCode, 1)
  })

  it("uses the configuration's version if it is valid", async () => {
    const cases: readonly (readonly [string, string])[] = [
      ['{"cniVersion":"0.3.1"}', '0.3.1'],
      ['{ "cniVersion" :\n\t"1.1.0" }', '1.1.0'],
      ['{"cniVersion":"9.9.9"}', '1.0.0'],
      ['{"cniVersion":"0.3.1', '1.0.0'],
      ['{"cniVersion":"","","0.1.0"}', '1.0.0'],
      ['{"cniVersion":', '1.0.0'],
      ['{"cniVersion":"\0.3.1"}', '1.0.0'],
      ['{"prevResult":{"cniVersion":"0.3.0"},"cniVersion":"0.4.0"}', '0.4.0'],
      ['{}', '1.0.0'],
      ['', '1.0.0'],
      ['\0\0\0', '1.0.0'],
    ]
    for (const [text, version] of cases) {
      assert.equal(errorIn((await plugin.run(add, text)).stdout).cniVersion, version, text)
    }
  })

  const talks: readonly (readonly [string, (socket: Socket) => void])[] = [
    ['accepts and never answers', () => {}],
    ['reads and never answers', (socket) => socket.resume()],
    ['sends half an answer', (socket) => socket.resume().write(frame(0, 'xx').subarray(0, 6))],
    ['sends a byte now and then', (socket) => drip(socket.resume())],
    ['threatens with 4 GiB', (socket) => socket.resume().write(Buffer.alloc(5, 255))],
    ['hangs up', (socket) => socket.destroy()],
    [
      'hangs up after half an answer',
      (socket) => socket.resume().end(frame(0, 'xx').subarray(0, 6)),
    ],
  ]
  for (const [what, talk] of talks) {
    it(`ends within its deadline, with the same answers, if the agent ${what}`, async () => {
      await agent(talk)
      const ask = (command: string) =>
        plugin.run({ ...add, CNI_COMMAND: command }, Buffer.alloc(500_000, ' '))
      const [adding, deleting] = await Promise.all([ask('ADD'), ask('DEL')])
      assert.equal(adding.exitCode, 1)
      assert.equal(errorIn(adding.stdout).code, 11)
      assert.equal(deleting.exitCode, 0)
      assert.equal(deleting.stdout, '')
      for (const { ms } of [adding, deleting]) assert.ok(ms < deadlineMs, `${ms} ms`)
      assert.equal(readdirSync(plugin.deleteQueueDirectory).length, 1)
    })
  }

  it('ends within its deadline if stdin has no end, or nobody reads its output', async () => {
    const endless = plugin.start(add)
    endless.stdin?.write('{')
    const { exitCode, stdout, ms } = await waitForPluginToExit(endless)
    assert.equal(exitCode, 1)
    assert.equal(errorIn(stdout).code, 5)
    assert.ok(ms < deadlineMs, `${ms} ms`)

    await agent(answering(0, Buffer.alloc(900_000, 'x')).talk)
    const began = performance.now()
    const unread = plugin.start(add)
    unread.stdin?.end(config)
    const [code] = (await once(unread, 'exit')) as [number]
    assert.equal(code, 1)
    assert.ok(performance.now() - began < deadlineMs)
  })

  it('does not wait for an agent with too many callers', async () => {
    // A stopped agent still listens, but accepts no connection.
    const program = `
      require('node:net').createServer().listen({ path: ${JSON.stringify(plugin.socket)}, backlog: 1 },
        () => process.kill(process.pid, 'SIGSTOP'))`
    const stopped = spawn(process.execPath, ['-e', program], { stdio: 'ignore' })
    try {
      for (;;) {
        const status = readFileSync(`/proc/${stopped.pid}/stat`, 'latin1')
        if (/\) T /.test(status)) break
        await new Promise((resolve) => setImmediate(resolve))
      }
      const all = await Promise.all(
        Array.from({ length: 6 }, () => plugin.run({ ...add, CNI_COMMAND: 'STATUS' }, config)),
      )
      for (const { exitCode, stdout, ms } of all) {
        assert.deepEqual([exitCode, stdout], [0, ''])
        assert.ok(ms < deadlineMs, `${ms} ms`)
      }
    } finally {
      stopped.kill('SIGKILL')
      await once(stopped, 'exit')
      rmSync(plugin.socket, { force: true })
    }
  })
})

describe('a DEL that no agent answers', () => {
  const files = () => readdirSync(plugin.deleteQueueDirectory)

  it('is kept unchanged, for root alone, once for each container and interface', async () => {
    await plugin.run(del, config)
    await plugin.run(del, config)
    const [name = '', ...more] = files()
    assert.deepEqual(more, [])
    assert.match(name, /^[0-9a-f]{16}$/)
    assert.equal(statSync(plugin.deleteQueueDirectory).mode & 0o777, 0o700)
    assert.equal(statSync(join(plugin.deleteQueueDirectory, name)).mode & 0o777, 0o600)
    const call = parseRawCniCall(readFileSync(join(plugin.deleteQueueDirectory, name)))
    assert.equal(call?.config, config)
    assert.equal(call?.environment.get('CNI_CONTAINERID'), 'c1')
    assert.ok(Number(call?.environment.get('STARLING_UPTIME_MS')) > 0)
    await plugin.run({ ...del, CNI_IFNAME: 'net1' }, config)
    await plugin.run({ ...del, CNI_CONTAINERID: 'c1e' }, config)
    await plugin.run(del, config.replace('net', 'other'))
    assert.equal(files().length, 4)
  })

  it('names both variables if they are missing, and is not kept', async () => {
    for (const name of ['CNI_CONTAINERID', 'CNI_IFNAME']) {
      const { exitCode, stdout } = await plugin.run({ ...del, [name]: '' }, config)
      assert.equal(exitCode, 1)
      assert.equal(errorIn(stdout).code, 4)
      assert.match(errorIn(stdout).msg, /CNI_CONTAINERID and CNI_IFNAME/)
    }
  })

  it('is not kept above a limit, and succeeds with a line on stderr', async () => {
    mkdirSync(plugin.deleteQueueDirectory)
    for (let at = 0; at < 4_096; at += 1)
      writeFileSync(join(plugin.deleteQueueDirectory, `${at}`), '')
    const { exitCode, stdout, stderr } = await plugin.run(del, config)
    assert.deepEqual([exitCode, stdout], [0, ''])
    assert.match(
      stderr,
      /^starling-ipam: no agent answers on .*cannot be kept.*: No space left on device\n$/,
    )
    assert.equal(files().length, 4_096)
  })

  it('succeeds with a line on stderr if there is no place to keep it', async () => {
    const socket = '/proc/self/nowhere/cni.sock'
    const { exitCode, stdout, stderr } = await plugin.run(
      { ...del, STARLING_CNI_SOCKET: socket },
      config,
    )
    assert.deepEqual([exitCode, stdout], [0, ''])
    assert.match(stderr, /^starling-ipam: .*\/proc\/self\/nowhere\/cni\.sock.*\n$/)
    const long = await plugin.run({ ...del, STARLING_CNI_SOCKET: `/${'x'.repeat(200)}` }, config)
    assert.equal(long.exitCode, 0)
    assert.match(long.stderr, /cannot be kept/)
  })

  it('follows no link that somebody put in place of the directory', async () => {
    const other = join(plugin.directory, 'other')
    mkdirSync(other)
    symlinkSync(other, plugin.deleteQueueDirectory)
    const { exitCode, stderr } = await plugin.run(del, config)
    assert.equal(exitCode, 0)
    assert.match(stderr, /cannot be kept/)
    assert.deepEqual(readdirSync(other), [])
    rmSync(plugin.deleteQueueDirectory)
    rmSync(other, { recursive: true })
  })
})

function drip(socket: Socket): void {
  socket.write(frame(0, Buffer.alloc(200)).subarray(0, 5))
  const timer = setInterval(() => socket.write('x'), 300)
  socket.on('close', () => clearInterval(timer))
}
