/**
 * Sends requests at a fixed rate, whether or not earlier ones have been answered, so that a stall counts in full.
 *
 *     stalls-client.ts lookup SERVER NAME...
 *     stalls-client.ts add PLUGIN CONFIGURATION NETNS
 *
 * Prints the start and the duration of each. Ends with its input, or when a request fails.
 */

import { execFile } from 'node:child_process'
import { Resolver } from 'node:dns/promises'
import { promisify } from 'node:util'
import { monotonicNow } from '../simulations/lab/observer.ts'

const [kind, target = '', ...words] = process.argv.slice(2)
const resolver = new Resolver()
if (kind === 'lookup') resolver.setServers([target])
let count = 0

setInterval(kind === 'lookup' ? lookUp : add, kind === 'lookup' ? 5 : 40)
console.log('ready')
process.stdin.resume().on('end', () => process.exit())

function lookUp(): Promise<void> {
  return timed(() => resolver.resolve4(words[count % words.length] ?? ''))
}

async function add(): Promise<void> {
  const [configuration, CNI_NETNS] = words
  const env = { CNI_NETNS, CNI_CONTAINERID: `c${count}`, CNI_IFNAME: 'eth0', CNI_PATH: '/' }
  const call = (CNI_COMMAND: string) => {
    const running = promisify(execFile)(target, { env: { ...env, CNI_COMMAND } })
    running.child.stdin?.end(configuration)
    return running
  }
  await timed(() => call('ADD'))
  await call('DEL')
}

async function timed(request: () => Promise<unknown>): Promise<void> {
  count += 1
  const startedAt = monotonicNow()
  await request()
  console.log(`${startedAt} ${monotonicNow() - startedAt}`)
}
