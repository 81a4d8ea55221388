/** Sends a marker string between containers and watches for it on the wire, to detect plaintext. */

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import type { Lab } from '../../simulations/lab/lab.ts'
import { LineBasedProcess } from '../../simulations/lab/line-program.ts'
import { stopProcess } from '../../simulations/lab/programs.ts'
import { until } from './lab.ts'
import type { HostWithContainer } from './pair.ts'

export const plaintextCanary = 'a-secret-of-the-containers'

export interface PlaintextDetector extends AsyncDisposable {
  /** How many times `plaintextCanary` has appeared in the captured packets. */
  readonly plaintextCount: number
}

/**
 * Starts tcpdump on all interfaces of the lab's switch, and counts how often the plaintext marker appears. The switch
 * is also the lab's router.
 */
export async function startPlaintextDetector({ hosts }: Lab): Promise<PlaintextDetector> {
  const words = [
    'netns',
    'exec',
    hosts[0]?.switch ?? '',
    'tcpdump',
    '-i',
    'any',
    '-s',
    '256',
    '-U',
    '-w',
    '-',
  ]
  const child = spawn('ip', [...words, '--immediate-mode'])
  const found = {
    plaintextCount: 0,
    async [Symbol.asyncDispose]() {
      assert.equal(child.exitCode, null, 'the capture ran to the end')
      await stopProcess(child, 'SIGKILL')
    },
  }
  child.stdout.on('data', (bytes: Buffer) => {
    found.plaintextCount += bytes.toString('latin1').split(plaintextCanary).length - 1
  })
  let output = ''
  child.stderr.on('data', (text) => {
    output += text
  })
  await until('tcpdump listens', async () => output.includes('listening on'))
  return found
}

export interface CanaryTraffic extends AsyncDisposable {
  /** Resolves once the IPv4 and the IPv6 TCP connection have both echoed new data. */
  waitForEchoes(): Promise<void>
}

/**
 * Continuously sends a recognizable payload (the marker) over TCP and UDP, on both IPv4 and IPv6. Unlike TCP, UDP
 * keeps sending even when no replies arrive.
 */
export async function startCanaryTraffic(
  from: HostWithContainer,
  to: HostWithContainer,
): Promise<CanaryTraffic> {
  const run = (
    { container }: HostWithContainer,
    script: string,
    read?: (words: readonly string[]) => void,
  ) =>
    LineBasedProcess.startInNamespace(
      container.namespace,
      [process.execPath, '-e', `process.stdin.on('end', process.exit).resume(); ${script}`],
      read,
    )
  const server = await run(
    to,
    `net.createServer((socket) => socket.on('error', () => {}).pipe(socket)).listen(9002, () => console.log('ready'))`,
  )
  const echoes = new Map<string, number>()
  const client = await run(
    from,
    `for (const [family, host] of [[4, '${to.at(4, 9)}'], [6, '${to.at(6, 9)}']]) {
      const [tcp, udp] = [net.connect(9002, host).on('data', () => console.log(host)), dgram.createSocket('udp' + family)]
      setInterval(() => { tcp.write('${plaintextCanary}'); udp.send('${plaintextCanary}', 9002, host, () => {}) }, 10)
    }
    console.log('ready')`,
    ([host = '']) => echoes.set(host, 1 + (echoes.get(host) ?? 0)),
  )
  return {
    async waitForEchoes() {
      echoes.clear()
      await until(
        'both connections carry data',
        async () => [...echoes.values()].filter((count) => count > 5).length === 2,
        60_000,
      )
    },
    async [Symbol.asyncDispose]() {
      await client.stop()
      await server.stop()
    },
  }
}
