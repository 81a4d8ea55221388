/** Prints the lab's events on the terminal, each with the time since the start. */

import { styleText } from 'node:util'

export class LabConsole {
  title(text: string): void {
    console.log(`\n${styleText('bold', text)}`)
  }

  event(where: string, text: string): void {
    console.log(`${this.#elapsedTime()} ${styleText('cyan', where.padEnd(4))} ${text}`)
  }

  success(text: string): void {
    console.log(`${this.#elapsedTime()} ${styleText('green', 'ok  ')} ${text}`)
  }

  failure(text: string): void {
    console.error(`${this.#elapsedTime()} ${styleText('red', 'FAIL')} ${text}`)
  }

  /** Prints a command and its output as a user would see them. */
  printCommand(command: string, output: string): void {
    console.log(styleText('dim', `     $ ${command}`))
    for (const line of output.trimEnd().split('\n')) console.log(`       ${line}`)
  }

  #elapsedTime(): string {
    const seconds = (performance.now() / 1000).toFixed(2)
    return styleText('dim', `${seconds.padStart(6)}s`)
  }
}
