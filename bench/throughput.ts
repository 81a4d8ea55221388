/** Measures TCP between two network namespaces. */

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

export interface Place {
  readonly namespace: string
  readonly address: string
}

/** Returns the MB/s of a single TCP connection. */
export async function throughput(from: Place, to: Place, megabytes: number): Promise<number> {
  const taken = run(
    to,
    `import { createServer } from 'node:net'
    createServer((socket) => {
      const from = performance.now()
      socket.resume().on('end', () => { console.log(performance.now() - from); process.exit() })
    }).listen(9000)`,
  )
  const part = 1_000_000
  await run(
    from,
    `import { connect } from 'node:net'
    const part = Buffer.alloc(${part})
    const open = () => connect(9000, '${to.address}').on('error', () => setTimeout(open, 20)).on('connect', send)
    function send() {
      let left = ${megabytes}
      const more = () => {
        while (left > 0) { left -= 1; if (!this.write(part)) return }
        this.end()
      }
      this.on('drain', more)
      more()
    }
    open()`,
  )
  return (megabytes * 1_000) / Number(await taken)
}

async function run({ namespace }: Place, script: string): Promise<string> {
  const words = ['netns', 'exec', namespace, process.execPath, '--input-type=module', '-e', script]
  const { stdout } = await promisify(execFile)('ip', words, { timeout: 60_000 })
  return stdout.trim()
}
