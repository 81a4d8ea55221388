/**
 * Sends requests at a fixed rate, whether or not earlier ones have been answered, so that a stall counts in full.
 *
 *     stalls-client.ts lookup SERVER NAME...
 *     stalls-client.ts add PLUGIN CONFIGURATION NETNS
 *
 * Prints the start and the duration of each, and `unanswered` when the plugin gives up on the agent.
 * Ends with its input, or when a request fails in another way.
 */

import { execFile } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { EventEmitter, once } from 'node:events'
import { promisify } from 'node:util'
import dnsPacket from 'dns-packet'
import { monotonicNow } from '../simulations/lab/observer.ts'

const [kind, target = '', ...words] = process.argv.slice(2)
/** As glibc's. Node's resolver would repeat each query after 250 ms, and so multiply the rate during a stall. */
const lookupTimeoutMs = 5_000
const responses = new EventEmitter().setMaxListeners(0)
const socket = createSocket('udp4', (bytes) => {
  const { id, questions, answers = [] } = dnsPacket.decode(bytes)
  if (answers.length === 0) throw new Error(`request ${id} did not find ${questions?.[0]?.name}`)
  responses.emit(`${id}`)
})
let count = 0

setInterval(kind === 'lookup' ? lookUp : add, kind === 'lookup' ? 5 : 40)
console.log('ready')
process.stdin.resume().on('end', () => process.exit())

function lookUp(): Promise<void> {
  const id = count % 65_536
  const questions = [{ type: 'A' as const, name: words[count % words.length] ?? '' }]
  return timed(() => {
    socket.send(dnsPacket.encode({ type: 'query', id, questions }), 53, target)
    return once(responses, `${id}`, { signal: AbortSignal.timeout(lookupTimeoutMs) })
  })
}

async function add(): Promise<void> {
  const [configuration, CNI_NETNS] = words
  const env = { CNI_NETNS, CNI_CONTAINERID: `c${count}`, CNI_IFNAME: 'eth0', CNI_PATH: '/' }
  const call = (CNI_COMMAND: string) => {
    const running = promisify(execFile)(target, { env: { ...env, CNI_COMMAND } })
    running.child.stdin?.end(configuration)
    return running
  }
  // The error's code does not tell, because an agent that refuses for now gives the same one.
  const reportUnanswered = (error: { stdout?: string }): void => {
    if (!error.stdout?.includes('agent of this host does not answer')) throw error
    console.log('unanswered')
  }
  await timed(() => call('ADD').catch(reportUnanswered))
  await call('DEL')
}

async function timed(request: () => Promise<unknown>): Promise<void> {
  count += 1
  const startedAt = monotonicNow()
  await request()
  console.log(`${startedAt} ${monotonicNow() - startedAt}`)
}
