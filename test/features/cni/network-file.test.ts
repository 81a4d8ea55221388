/**
 * Tests the network that the agent writes for CNI runtimes: it appears once containers can get addresses, and then
 * stays.
 */

import assert from 'node:assert/strict'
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
import { join } from 'node:path'
import { afterEach, before, beforeEach, describe, it } from 'node:test'
import type { ProblemReport } from '../../../src/core/vocabulary/event.ts'
import type { AgentView } from '../../../src/core/vocabulary/view.ts'
import { maintainCniNetworkFile } from '../../../src/features/cni/network-file.ts'
import { cniVersions } from '../../../src/features/cni/wire/network-config.ts'
import type { ClosableListener } from '../../../src/ports/listener.ts'
import { healthyView } from '../../cli/fake-agent.ts'
import { ManualClock } from '../../runtime/manual-clock.ts'
import { until } from './listener-fixture.ts'
import { ensureNativePluginBuilt, writeFakePlugin } from './wire/plugins.ts'

let directory: string
let binDir: string
let confDir: string
let conflist: string
let binary: string
let view: AgentView
let clock: ManualClock
let reports: ProblemReport[]
let kept: ClosableListener | undefined

before(ensureNativePluginBuilt)
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'starling-kept-'))
  binDir = join(directory, 'bin')
  confDir = join(directory, 'net.d')
  conflist = join(confDir, '10-starling.conflist')
  binary = join(binDir, 'starling-ipam')
  mkdirSync(binDir)
  for (const name of ['bridge', 'portmap', 'bandwidth']) writeFakePlugin(binDir, name, cniVersions)
  view = { ...healthyView(), uplink: 'lo' }
  clock = new ManualClock()
  reports = []
})
afterEach(async () => {
  await kept?.close()
  rmSync(directory, { recursive: true, force: true })
})

/** The agent has looked, and waits for the next time. */
const checked = () => until('it has looked', () => clock.timerDeadlines.length === 1)

async function begin({ isKubernetes = false } = {}): Promise<void> {
  kept = maintainCniNetworkFile({
    places: { binDir, confDir, cniSocket: undefined, isKubernetes },
    agentControl: { view: () => view },
    clock,
    reportProblem: (report) => reports.push(report),
  })
  await checked()
}

async function pass(ms: number): Promise<void> {
  clock.advance(ms)
  await checked()
}

const codes = () => reports.map(({ code, active }) => `${code} ${active ? 'begins' : 'ends'}`)

describe('the network that an agent keeps', () => {
  it('appears at most half a second after the node is in sync and its subnet confirmed', async () => {
    const { subnets } = view.ipam
    view = { ...view, phase: 'joining' }
    await begin()
    assert.equal(existsSync(conflist), false)
    view = { ...view, phase: 'in-sync', ipam: { ...view.ipam, subnets: [] } }
    await pass(500)
    assert.equal(existsSync(conflist), false)
    assert.equal(existsSync(binary), false)
    view = { ...view, ipam: { ...view.ipam, subnets } }
    await pass(500)
    assert.match(readFileSync(conflist, 'utf8'), /"bridge": "starling0"/)
    assert.equal(statSync(conflist).mode & 0o777, 0o644)
    assert.equal(statSync(binary).mode & 0o777, 0o755)
    assert.deepEqual(readdirSync(confDir), ['10-starling.conflist'])
    assert.deepEqual(reports, [])
  })

  for (const isKubernetes of [false, true])
    it(`${isKubernetes ? 'lacks CHECK on' : 'lacks the plugin outside'} Kubernetes, if bandwidth crashes on CHECK`, async () => {
      // Debian's plugin is then found.
      rmSync(join(binDir, 'bandwidth'))
      await begin({ isKubernetes })
      const text = readFileSync(conflist, 'utf8')
      assert.equal(text.includes('"bandwidth"'), isKubernetes)
      assert.equal(text.includes('"disableCheck": true'), isKubernetes)
    })

  it('does not appear if containers could not reach others', async () => {
    view = { ...view, problems: [{ code: 'forwarding-off', error: '' }] }
    await begin()
    assert.equal(existsSync(conflist), false)
  })

  it('stays when the agent stops, and the next agent does not write it again', async () => {
    await begin()
    const { ino } = statSync(conflist)
    await kept?.close()
    assert.equal(clock.timerDeadlines.length, 0)
    assert.ok(existsSync(conflist) && existsSync(binary))
    await begin()
    assert.equal(statSync(conflist).ino, ino)
  })

  it('stays uninstalled from a purge until the resync', async () => {
    await begin()
    view = { ...view, phase: 'purged' }
    for (const file of [conflist, binary]) rmSync(file)
    await pass(30_000)
    assert.deepEqual([conflist, binary].map(existsSync), [false, false])
    view = { ...view, phase: 'in-sync' }
    await pass(30_000)
    assert.deepEqual([conflist, binary].map(existsSync), [true, true])
  })

  it('returns with its plugin after somebody removes or changes either, whatever the state of the node', async () => {
    await begin()
    const text = readFileSync(conflist, 'utf8')
    view = { ...view, phase: 'purged' }
    rmSync(binary)
    await pass(30_000)
    assert.ok(existsSync(binary))
    rmSync(conflist)
    await pass(30_000)
    assert.equal(readFileSync(conflist, 'utf8'), text)
    writeFileSync(conflist, text.replace('starling0', 'starling1'))
    await pass(30_000)
    assert.equal(readFileSync(conflist, 'utf8'), text)
    const { ino } = statSync(conflist)
    await pass(30_000)
    assert.equal(statSync(conflist).ino, ino, 'it is left alone where nothing differs')
  })

  it('does not return after the node has left', async () => {
    await begin()
    view = { ...view, phase: 'left' }
    rmSync(conflist)
    await pass(30_000)
    assert.equal(existsSync(conflist), false)
  })

  it('is a problem with its cause until it can be written', async () => {
    writeFileSync(confDir, '')
    await begin()
    assert.equal(reports[0]?.subject, confDir)
    assert.match(reports[0]?.reason ?? '', /^E(EXIST|NOTDIR)/)
    await pass(30_000)
    assert.deepEqual(codes(), ['network-unwritten begins'], 'it is told once')
    rmSync(confDir)
    await pass(30_000)
    assert.ok(existsSync(conflist))
    assert.deepEqual(codes(), ['network-unwritten begins', 'network-unwritten ends'])
  })

  it('replaces no other network of its name, and says which one comes first', async () => {
    mkdirSync(confDir)
    const other = '{"name":"other","plugins":[{"type":"bridge","ipam":{"type":"host-local"}}]}'
    writeFileSync(conflist, other)
    await begin()
    assert.equal(readFileSync(conflist, 'utf8'), other)
    assert.match(reports[0]?.reason ?? '', /is not a network of starling's: rename or remove it/)
    rmSync(conflist)
    const first = join(confDir, '05-first.conflist')
    writeFileSync(first, other)
    await pass(30_000)
    assert.deepEqual([reports.at(-1)?.code, reports.at(-1)?.reason], ['network-preceded', first])
    rmSync(first)
    await pass(30_000)
    assert.equal(codes().at(-1), 'network-preceded ends')
  })
})
