/** Exchanges lines of text with a child program that first prints "ready", and exits when its stdin closes. */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'

/** Receives each line that the child program prints, split into words. The initial "ready" line is skipped. */
type LineHandler = (words: readonly string[]) => void

export class LineBasedProcess {
  readonly child: ChildProcess
  /** Resolves once the program has ended and all its output was read. */
  readonly closed: Promise<unknown>

  private constructor(child: ChildProcess) {
    this.child = child
    this.closed = once(child, 'close')
  }

  static start(
    [name = '', ...words]: readonly string[],
    onLine?: LineHandler,
  ): Promise<LineBasedProcess> {
    const child = spawn(name, words, { stdio: ['pipe', 'pipe', 'inherit'] })
    // Ignore write errors: the program may be dead, because the lab kills all programs in a namespace when it removes
    // the namespace.
    child.stdin.on('error', () => undefined)
    const program = new LineBasedProcess(child)
    return new Promise((resolve, reject) => {
      program.closed.then(() => reject(new Error(`${child.spawnargs.join(' ')} ended`)), reject)
      createInterface({ input: child.stdout }).on('line', (line) => {
        if (line === 'ready') resolve(program)
        else onLine?.(line.split(' '))
      })
    })
  }

  static startInNamespace(
    namespace: string,
    command: readonly string[],
    onLine?: LineHandler,
  ): Promise<LineBasedProcess> {
    return LineBasedProcess.start(['ip', 'netns', 'exec', namespace, ...command], onLine)
  }

  send(line: string): void {
    this.child.stdin?.write(`${line}\n`)
  }

  async stop(): Promise<void> {
    this.child.stdin?.end()
    await this.closed
  }
}
