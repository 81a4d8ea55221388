/** Tests the programs that send between containers, in two network namespaces. */

import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { addNftCounters } from '../../../simulations/chaos/counters.ts'
import { EchoClient } from '../../../simulations/chaos/echo-client.ts'
import type { ChaosLogLine } from '../../../simulations/chaos/evaluation/log-line.ts'
import { compileCProgram } from '../../../simulations/lab/compiler.ts'
import { Container } from '../../../simulations/lab/container.ts'
import { ip, requireRootAndIproute, runInNamespace } from '../../../simulations/lab/iproute.ts'
import { LineBasedProcess } from '../../../simulations/lab/line-program.ts'
import { monotonicNow } from '../../../simulations/lab/observer.ts'
import { until } from '../../../simulations/lab/poll.ts'

const here = 'starling-programs-a'
const there = 'starling-programs-b'
const own = '10.9.0.1'
const peer = '10.9.0.2'
/** Unanswered messages are reported as lost after a second. */
const reportedMs = 1_500
const cutMs = 1_500

describe('between two containers', () => {
  const lines: ChaosLogLine[] = []
  const report = (line: ChaosLogLine) => lines.push(line)

  beforeEach(async () => {
    requireRootAndIproute()
    await remove()
    lines.length = 0
    for (const namespace of [here, there]) await ip(`netns add ${namespace}`)
    await ip(`-n ${here} link add eth0 type veth peer name eth0 netns ${there}`)
    for (const [namespace, address] of [
      [here, own],
      [there, peer],
    ]) {
      await ip(`-n ${namespace} address add ${address}/24 dev eth0`)
      await ip(`-n ${namespace} link set eth0 up`)
    }
  })

  afterEach(remove)

  const echoing = () =>
    Promise.all(
      [here, there].map((namespace, self) =>
        EchoClient.start({
          self,
          tcpPeer: 1 - self,
          namespace,
          mtu: 1_500,
          isProbe: false,
          report,
        }),
      ),
    )

  /** A pending message is neither delivered nor lost until it is reported. */
  async function ended(echoes: readonly EchoClient[]): Promise<void> {
    echoes[0]?.removePeer(1)
    await sleep(reportedMs)
    for (const each of echoes) await each.reportTotals()
    for (const each of echoes) await each.stop()
  }

  function counts() {
    const [total] = lines.flatMap((line) => (line.type === 'echoes' ? [line] : []))
    assert.ok(total)
    const { sent, good, worstMs } = total
    const isLost = (line: ChaosLogLine) => line.type === 'lost' && line.kind !== 'late'
    return {
      sent,
      good,
      worstMs,
      lost: lines.filter(isLost) as Extract<ChaosLogLine, { type: 'lost' }>[],
    }
  }

  it('the effects of a cut are reported: lost echoes, and a connection that stopped and continued', async () => {
    const echoes = await echoing()
    echoes[0]?.setPeerAddress(1, peer)
    echoes[0]?.connect(own, peer)
    await sleep(1_000)
    await ip(`-n ${there} link set eth0 down`)
    await sleep(cutMs)
    await ip(`-n ${there} link set eth0 up`)
    await sleep(2_000)
    await ended(echoes)
    const { sent, good, lost } = counts()
    assert.ok(sent > 40 && good > 0 && lost.length > 0, JSON.stringify(lines))
    assert.equal(
      sent - good,
      lost.reduce((sum, { count }) => sum + count, 0),
    )
    const stalls = lines.flatMap((line) => (line.type === 'stream' ? [line] : []))
    assert.deepEqual(
      stalls.map(({ kind, from, to }) => [kind, from, to]),
      [['stalled', 0, 1]],
    )
    for (const { fromMs, toMs } of stalls) assert.ok(toMs - fromMs > 1_000)
    const moved = lines.flatMap((line) => (line.type === 'moved' ? [line.count] : []))
    assert.ok((moved[0] ?? 0) > 20, `${moved}`)
  })

  it('a ping counts its answers in both families, and none of a container that has stopped', async (t) => {
    await ip(`-n ${here} address add fd00:9::1/64 dev eth0 nodad`)
    await ip(`-n ${there} address add fd00:9::2/64 dev eth0 nodad`)
    const from = new Container('a', here, own)
    const to = new Container('b', there, peer)
    await to.start()
    t.after(() => to.stop())
    for (const address of [peer, 'fd00:9::2']) {
      await until(`${address} answers`, async () => (await from.ping(address, 5)).received === 5)
    }
    await to.stop()
    assert.deepEqual(await from.ping(to, 2), { sent: 2, received: 0, medianMs: undefined })
  })

  it('errors, wrong responders and changed sources are told apart', async (t) => {
    const refusing = '10.9.0.3'
    const translated = '10.9.0.4'
    await ip(`-n ${there} address add ${refusing}/24 dev eth0`)
    await ip(`-n ${here} address add ${translated}/24 dev eth0`)
    await addNftCounters(there, { table: 'ip t', hook: 'input priority 0' }, [
      `ip daddr ${refusing} reject`,
    ])
    const nat = `type nat hook postrouting priority 100; snat to ${translated};`
    await runInNamespace(here, 'nft', `table ip t { chain c { ${nat} }; }`)
    const echoes = await echoing()
    t.after(() => Promise.all(echoes.map((each) => each.stop())))
    for (const [index, address] of [peer, peer, refusing].entries())
      echoes[0]?.setPeerAddress(index + 1, address)
    const wanted = [
      `1 source-changed ${translated}`,
      '2 wrong-responder 1',
      '3 unreachable ECONNREFUSED',
    ]
    const seen = () =>
      lines.flatMap((line) =>
        line.type === 'lost' ? `${line.to} ${line.kind} ${line.detail}` : [],
      )
    await until(
      () => `${wanted} among ${seen()}`,
      async () => {
        await echoes[0]?.reportTotals()
        return wanted.every((each) => seen().includes(each))
      },
    )
  })

  it('the relay delays frames, and all of them arrive once the neighbour is known', async () => {
    // Adds another namespace behind the first one, with the relay in between.
    await ip(`-n ${here} link add near type veth peer name eth1`)
    await ip(`-n ${here} link set near up`)
    await ip(`-n ${here} address flush dev eth0`)
    await ip(`-n ${here} address add ${own}/24 dev eth1`)
    await ip(`-n ${here} link set eth1 up`)
    let passed = ''
    const program = compileCProgram(new URL('../../../simulations/chaos/relay.c', import.meta.url))
    const relay = await LineBasedProcess.startInNamespace(
      here,
      [program, 'eth0', 'near', '60', '80'],
      ([count = '']) => {
        passed = count
      },
    )
    const echoes = await echoing()
    const startedMs = monotonicNow()
    echoes[0]?.setPeerAddress(1, peer)
    await sleep(2_000)
    await ended(echoes)
    await relay.stop()
    const { sent, good, worstMs, lost } = counts()
    assert.ok(sent > 20, JSON.stringify(lines))
    assert.equal(sent - good, lost[0]?.count ?? 0)
    assert.ok(
      lost.every(({ lastMs }) => lastMs - startedMs < 500),
      JSON.stringify(lost),
    )
    assert.ok(worstMs >= 120, `there and back took ${worstMs} ms`)
    assert.ok(Number(passed) >= 2 * sent, passed)
  })
})

async function remove(): Promise<void> {
  for (const namespace of [here, there]) await ip(`netns del ${namespace}`).catch(() => '')
}
