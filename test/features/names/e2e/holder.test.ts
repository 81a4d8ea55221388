/** Replaces one holder of the resolver's sockets by another, while the old one's program is slow to exit. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { compileCProgram } from '../../../../simulations/lab/compiler.ts'
import { runInNamespace } from '../../../../simulations/lab/iproute.ts'
import { LineBasedProcess } from '../../../../simulations/lab/line-program.ts'
import { until, withLab } from '../../../e2e/lab.ts'

/** Echoes datagrams. After SIGINT, it keeps its sockets and reads no more, like a process that the kernel is ending. */
const echo = `for (const [fd, type] of [[3, 'udp4'], [4, 'udp6']]) {
    const socket = dgram.createSocket(type).bind({ fd })
    socket.on('message', (bytes, from) => socket.send(bytes, from.port, from.address))
  }
  process.on('SIGINT', () => { console.log('exiting'); process.kill(process.pid, 'SIGSTOP') })
  console.log('ready')`

/** The kernel chooses between the two sockets by a hash of the sender's port. */
const askFromManyPorts = `let answers = 0
  for (const [type, address] of [['udp4', '127.0.0.1'], ['udp6', '::1']])
    for (let at = 0; at < 30; at += 1)
      dgram.createSocket(type, () => ++answers === 60 && process.exit()).send('?', 7853, address)
  process.on('exit', () => console.log(answers))
  setTimeout(process.exit, 10_000)`

test('the successor gets all queries from the moment at which a holder is told to stop', () =>
  withLab('holder', async (lab) => {
    const { namespace } = await lab.addHost()
    const holder = compileCProgram(new URL('../../../../native/starling-holder.c', import.meta.url))
    const command = ['env', 'STARLING_RESOLVER_ID=1', holder, '127.0.0.1', '::1', '--']
    let isExiting = false
    const start = () =>
      LineBasedProcess.startInNamespace(
        namespace,
        [...command, process.execPath, '-e', echo],
        () => {
          isExiting = true
        },
      )
    const old = await start()
    await start()
    old.child.kill('SIGTERM')
    await until('the old program exits', () => isExiting)
    const answers = await runInNamespace(namespace, process.execPath, '-e', askFromManyPorts)
    assert.equal(answers.trim(), '60')
  }))
