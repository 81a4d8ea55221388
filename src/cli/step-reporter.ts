/** Runs the steps of a setup command, such as `starling up`, and reports each step to the user. */

import { toPrintable } from '../core/text/printable.ts'
import { formatLabelledRows } from './layout.ts'

interface Step {
  /**
   * The step's topic: `settings`, `cluster`, `service`, `kernel`, `firewall`, `network`, `routes`, `links`, `key`,
   * `warning`, `runtimes`, or the name of a container runtime.
   */
  readonly subject: string
  /** The step's result. In a dry run, the planned action. */
  readonly text: string
}

const pastTense = {
  remove: 'removed',
  load: 'loaded',
  leave: 'left',
  disable: 'disabled',
  add: 'added',
  install: 'installed',
  replace: 'replaced',
  restart: 'restarted',
  restore: 'restored',
  run: 'ran',
  start: 'started',
  stop: 'stopped',
  write: 'wrote',
} as const

export type StepAction = readonly [verb: keyof typeof pastTense, object: string]

/** Does a step's work. It calls `reportAs` if the result is not simply that the action was done. */
export type StepWork = (reportAs: (text: string) => void) => Promise<unknown>

export class StepReporter {
  readonly reported: Step[] = []
  /** The shell commands that have been printed for the operator to run. */
  readonly commands: string[] = []
  readonly isDryRun: boolean
  readonly #performed = new Set<string>()
  readonly #isJson: boolean

  constructor(flags: readonly string[]) {
    this.isDryRun = flags.includes('--dry-run')
    this.#isJson = flags.includes('--json')
  }

  static fromOptions({
    dryRun,
    json,
  }: {
    readonly dryRun?: true
    readonly json?: true
  }): StepReporter {
    return new StepReporter([...(dryRun ? ['--dry-run'] : []), ...(json ? ['--json'] : [])])
  }

  print(subject: string, text: string): void {
    this.reported.push({ subject, text })
    if (!this.#isJson) console.log(formatLabelledRows([[subject, text]]).join('\n'))
  }

  /** Prints shell commands for the operator. They are never wrapped, so that they can be pasted. */
  printCommands(commands: readonly string[]): void {
    this.commands.push(...commands)
    if (!this.#isJson)
      console.log(`\n${commands.map((line) => `    ${toPrintable(line)}\n`).join('')}`)
  }

  /** Performs a step and prints it. In a dry run, only prints what would be done. */
  async perform(subject: string, [verb, object]: StepAction, work: StepWork): Promise<void> {
    let text = `${this.isDryRun ? `would ${verb}` : pastTense[verb]} ${object}`
    if (!this.isDryRun)
      await work((result) => {
        text = result
      })
    this.#performed.add(object)
    this.print(subject, text)
  }

  /** True if a step has had this object, such as a command, or if it has been printed for the operator to run. */
  hasHandled(object: string): boolean {
    return this.#performed.has(object) || this.commands.includes(object)
  }
}
