/**
 * Tests that `starling cni install` puts the plugin and the networks where runtimes look, in a version that all plugins
 * support.
 */

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, afterEach, before, beforeEach, describe, it } from 'node:test'
import {
  commonCniVersions,
  formatConflist,
  isBuggyBandwidthPlugin,
  parseOwnNetworkName,
  parseSupportedVersions,
  whyConflistIsUnreadable,
} from '../../../../src/features/cni/wire/conflist.ts'
import { cniVersions } from '../../../../src/features/cni/wire/network-config.ts'
import { type FakeAgent, healthyView, startFakeAgent } from '../../../cli/fake-agent.ts'
import { runCliProcess } from '../../../cli/run.ts'
import { ensureNativePluginBuilt, writeFakePlugin } from '../wire/plugins.ts'

let agent: FakeAgent
let directory: string
let binDir: string
let confDir: string
before(async () => {
  await ensureNativePluginBuilt()
  agent = await startFakeAgent({ ...healthyView(), uplink: 'lo' })
})
after(() => agent.stop())
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'starling-cni-'))
  binDir = join(directory, 'bin')
  confDir = join(directory, 'net.d')
  mkdirSync(binDir)
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const cni = (command: string, ...words: string[]) =>
  runCliProcess(['cni', command, '--bin-dir', binDir, '--conf-dir', confDir, ...words], {
    STARLING_SOCKET: agent.socket,
  })

const plugin = (name: string, known: readonly string[]) => writeFakePlugin(binDir, name, known)

const conflist = (name = 'starling') =>
  JSON.parse(readFileSync(join(confDir, `10-${name}.conflist`), 'utf8')) as {
    readonly cniVersion: string
    readonly cniVersions?: readonly string[]
    readonly name: string
    readonly disableCheck?: boolean
    readonly plugins: readonly Record<string, unknown>[]
  }

describe('starling cni install', () => {
  it('writes the plugin and a network for the plugins of this host', async () => {
    const { code, out, err } = await cni('install')
    assert.equal(code, 0, err)
    assert.match(
      out,
      /^wrote .*\/bin\/starling-ipam\nwrote .*\/net\.d\/10-starling\.conflist\nCNI /,
    )
    // Debian's bandwidth plugin crashes on CHECK.
    assert.match(err, /^starling: the CNI plugin bandwidth crashes [^\n]* leaves it out[^\n]*\n$/)
    assert.equal(conflist().disableCheck, undefined)
    const { cniVersion, name, plugins } = conflist()
    // Debian 12's plugins support no later version.
    assert.equal(cniVersion, '1.0.0')
    assert.equal(name, 'starling')
    const mtu = Number(readFileSync('/sys/class/net/lo/mtu', 'latin1'))
    assert.deepEqual(plugins, [
      {
        type: 'bridge',
        bridge: 'starling0',
        isGateway: false,
        ipMasq: false,
        hairpinMode: true,
        mtu,
        ipam: { type: 'starling-ipam' },
        capabilities: { ips: true, 'io.kubernetes.cri.pod-annotations': true },
      },
      { type: 'portmap', snat: true, capabilities: { portMappings: true } },
    ])
    const binary = join(binDir, 'starling-ipam')
    assert.equal(statSync(binary).mode & 0o777, 0o755)
    const { stdout } = spawnSync(binary, { env: { CNI_COMMAND: 'VERSION' }, encoding: 'utf8' })
    assert.deepEqual(parseSupportedVersions(stdout), cniVersions)
    // The agent's socket is not at the plugin's default path.
    const socket = join(dirname(agent.socket), 'cni.sock')
    assert.equal(readFileSync(`${binary}.socket`, 'utf8'), `${socket}\n`)
    assert.deepEqual(readdirSync(binDir).sort(), ['starling-ipam', 'starling-ipam.socket'])
  })

  it('omits the newest version for runtimes that know it, if all plugins do', async () => {
    for (const name of ['bridge', 'portmap', 'bandwidth']) plugin(name, cniVersions)
    assert.equal((await cni('install')).code, 0)
    assert.equal(conflist().cniVersion, '1.0.0')
    assert.deepEqual(conflist().cniVersions, ['1.0.0', '1.1.0'])
    assert.deepEqual(conflist().plugins.at(-1), {
      type: 'bandwidth',
      capabilities: { bandwidth: true },
    })
  })

  it('uses the highest version that all of them know', async () => {
    plugin('bridge', cniVersions)
    plugin('portmap', ['0.3.1', '0.4.0'])
    plugin('bandwidth', ['0.4.0', '1.0.0'])
    const { code, out } = await cni('install', '--json')
    assert.equal(code, 0)
    assert.equal((JSON.parse(out) as { cniVersion: string }).cniVersion, '0.4.0')
    assert.equal(conflist().cniVersion, '0.4.0')
    assert.equal(conflist().cniVersions, undefined)
    plugin('bandwidth', ['0.2.0'])
    const { code: refused, err } = await cni('install')
    assert.equal(refused, 1)
    assert.match(err, /no version in common/)
  })

  it('writes a network for each name, and says which file comes first', async () => {
    mkdirSync(confDir)
    for (const name of ['05-other.conflist', '87-podman.conflist', '00-readme.txt'])
      writeFileSync(join(confDir, name), '{}')
    const { code, err } = await cni('install', '--network', 'pods', 'more')
    assert.equal(code, 0)
    assert.equal(conflist('pods').name, 'pods')
    assert.equal(conflist('more').name, 'more')
    const lines = err.trim().split('\n')
    assert.equal(lines.length, 2, err)
    assert.match(err, /05-other\.conflist comes before it, .*: rename it/)
  })

  it('replaces a running plugin', async () => {
    assert.equal((await cni('install')).code, 0)
    const running = spawn(join(binDir, 'starling-ipam'), { env: { CNI_COMMAND: 'ADD' } })
    // On a slow host, the process may end before the installation does.
    const ended = once(running, 'exit')
    await once(running, 'spawn')
    const { code, err } = await cni('install')
    assert.equal(code, 0, err)
    running.kill()
    await ended
  })

  it('writes nothing if the host can have no bridge', async () => {
    agent.view = { ...agent.view, bridge: '' }
    const { code, err } = await cni('install')
    agent.view = { ...agent.view, bridge: 'starling0' }
    assert.equal(code, 1)
    assert.match(err, /manages no bridge/)
    assert.equal(existsSync(confDir), false)
    assert.deepEqual(readdirSync(binDir), [])
  })

  it('reports a wrong name, and an agent that does not answer', async () => {
    const { code, err } = await cni('install', '--network', 'a/b')
    assert.equal(code, 2)
    assert.match(err, /"a\/b" is not a network name/)
    const { code: unreachable } = await cni('install', '--socket', join(directory, 'none'))
    assert.equal(unreachable, 3)
    assert.deepEqual(readdirSync(binDir), [])
  })

  it('writes only the plugin, without an agent, if told to', async () => {
    const none = ['--socket', '/run/starling/starling.sock']
    const { code, out, err } = await cni('install', '--plugin-only', ...none)
    assert.equal(code, 0, err)
    assert.match(out, /^wrote .*\/bin\/starling-ipam\n$/)
    assert.deepEqual(readdirSync(binDir), ['starling-ipam'])
    assert.equal(existsSync(confDir), false)
    const { code: refused, err: why } = await runCliProcess(['cni', 'install', '--plugin-only'])
    assert.equal(refused, 2)
    assert.match(why, /--plugin-only needs --bin-dir/)
  })

  it('replaces no other network of its name', async () => {
    mkdirSync(confDir)
    const other = '{"name":"other","plugins":[{"ipam":{"type":"host-local"}}]}'
    writeFileSync(join(confDir, '10-starling.conflist'), other)
    const { code, err } = await cni('install')
    assert.equal(code, 1)
    assert.match(err, /is not a network of starling's/)
    assert.equal(readFileSync(join(confDir, '10-starling.conflist'), 'utf8'), other)
  })

  it('says where a file of its name stops being JSON, and repairs its own', async () => {
    await cni('install')
    const file = join(confDir, '10-starling.conflist')
    const text = readFileSync(file, 'utf8')
    writeFileSync(file, `\uFEFF${text}`, 'utf16le')
    assert.equal((await cni('install')).code, 0)
    assert.equal(readFileSync(file, 'utf8'), text)
    writeFileSync(file, text.replace(',\n', ',,\n'))
    const { code, err } = await cni('install')
    assert.equal(code, 1)
    assert.match(
      err,
      /10-starling\.conflist is not JSON \(line 2, column \d+\): rename or remove it/,
    )
  })

  it('says where it cannot write', async () => {
    writeFileSync(confDir, '')
    const { code, err } = await cni('install')
    assert.equal(code, 1)
    assert.match(err, /^starling: E(EXIST|NOTDIR)/)
  })
})

describe('starling cni uninstall', () => {
  it('removes what install wrote, and nothing else', async () => {
    await cni('install', '--network', 'pods', 'more')
    const own = JSON.stringify({ name: 'x', plugins: [{ ipam: { type: 'starling-ipam' } }] })
    for (const [name, text] of [
      [
        '10-host.conflist',
        JSON.stringify({ name: 'host', plugins: [{ ipam: { type: 'host-local' } }] }),
      ],
      ['11-mine.conflist', own],
      ['12-broken.conflist', '{'],
    ] as const)
      writeFileSync(join(confDir, name), text)
    plugin('bridge', cniVersions)
    // These are remains of a killed installation.
    for (const each of [binDir, confDir])
      writeFileSync(join(each, `.${crypto.randomUUID()}.starling-ipam`), 'half')
    const { code, out } = await cni('uninstall', '--json')
    assert.equal(code, 0)
    assert.equal((JSON.parse(out) as { removed: string[] }).removed.length, 6)
    const left = ['10-host.conflist', '11-mine.conflist', '12-broken.conflist']
    assert.deepEqual(readdirSync(confDir).sort(), left)
    assert.deepEqual(readdirSync(binDir), ['bridge'])
    assert.equal((await cni('uninstall')).out, 'nothing to remove\n')
  })
})

describe('a network file that the operator has edited, copied or written', () => {
  const fileOf = (name: string) => join(confDir, `10-${name}.conflist`)

  it('is neither replaced nor removed, and is named', async () => {
    await cni('install', '--network', 'starling', 'pods')
    const text = readFileSync(fileOf('starling'), 'utf8')
    const own = new Map([
      ['starling', text.replace(/"mtu": \d+/, '"mtu": 1400')],
      ['copy', text.replace('"starling"', '"copy"')],
      ['mine', JSON.stringify({ name: 'mine', plugins: [{ ipam: { type: 'starling-ipam' } }] })],
    ])
    for (const [name, contents] of own) writeFileSync(fileOf(name), contents)
    const installed = await cni('install', '--network', ...own.keys())
    const removed = await cni('uninstall')
    for (const [name, contents] of own) {
      assert.equal(readFileSync(fileOf(name), 'utf8'), contents)
      for (const { err } of [installed, removed]) assert.match(err, new RegExp(`kept .*10-${name}`))
    }
    assert.equal(existsSync(fileOf('pods')), false)
  })

  it('is told from the default network of 0.5.0, which has no checksum', async () => {
    mkdirSync(confDir)
    const network = { bridge: 'starling0', mtu: 1500, dns: true, failsAtCheck: false }
    for (const name of ['starling', 'copy'])
      writeFileSync(
        fileOf(name),
        formatConflist({ ...network, name, further: ['portmap'], versions: ['1.0.0', '1.1.0'] }),
      )
    await cni('uninstall')
    assert.deepEqual(readdirSync(confDir), ['10-copy.conflist'])
  })
})

describe('the format of a network', () => {
  it('uses a version that all plugins support', () => {
    assert.deepEqual(commonCniVersions([cniVersions, ['1.0.0', '0.4.0', '9.0.0']]), [
      '0.4.0',
      '1.0.0',
    ])
    assert.deepEqual(commonCniVersions([cniVersions, []]), [])
    for (const answer of ['', '{', '[]', 'null', '{"supportedVersions":{}}']) {
      assert.deepEqual(parseSupportedVersions(answer), [], answer)
    }
  })

  it('recognises a crashing bandwidth plugin by its own description', () => {
    for (const about of ['', 'CNI bandwidth plugin version unknown', 'CNI bandwidth plugin v1.9.0'])
      assert.equal(isBuggyBandwidthPlugin(about), true, about)
    for (const about of ['CNI bandwidth plugin v1.9.1', 'CNI bandwidth plugin v2.0.0\nCNI x'])
      assert.equal(isBuggyBandwidthPlugin(about), false, about)
  })

  it('is explained if runtimes cannot read it', () => {
    assert.equal(whyConflistIsUnreadable(Buffer.from('{"name": "ü"}\r\n')), undefined)
    assert.equal(whyConflistIsUnreadable(Buffer.from('{"a"}')), 'it is not JSON: line 1, column 5')
    for (const file of [Buffer.from('\uFEFF{}'), Buffer.from('{}', 'utf16le')])
      assert.match(whyConflistIsUnreadable(file) ?? '', /not plain UTF-8: line 1, column \d$/)
  })

  it("leaves out an unknown MTU, and is still recognised as starling's", () => {
    const text = formatConflist({
      name: 'pods',
      bridge: 'br1',
      mtu: undefined,
      further: [],
      failsAtCheck: false,
      versions: ['1.1.0'],
    })
    assert.doesNotMatch(text, /mtu/)
    assert.match(text, /"cniVersion": "1\.1\.0"/)
    assert.equal(parseOwnNetworkName(text), 'pods')
    for (const other of ['', '[]', 'null', '{"plugins":[null]}', '{"name":"x","plugins":[{}]}']) {
      assert.equal(parseOwnNetworkName(other), undefined, other)
    }
  })
})
