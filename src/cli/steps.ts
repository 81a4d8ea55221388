/** Runs the steps of a setup command, such as `starling up`, and reports each step to the user. */

import { formatLabelledRows } from './layout.ts'

interface Step {
  /**
   * What the step concerns: `settings`, `cluster`, `service`, `firewall`, `network`, `routes`, `links`, `key`,
   * `warning`, `runtimes`, or the name of a container runtime.
   */
  readonly subject: string
  /** The step's result. In a dry run, the planned action. */
  readonly text: string
}

const past = {
  remove: 'removed',
  leave: 'left',
  disable: 'disabled',
  add: 'added',
  install: 'installed',
  run: 'ran',
  write: 'wrote',
} as const

export class StepReporter {
  readonly all: Step[] = []
  readonly isDry: boolean
  readonly #isJson: boolean

  constructor(flags: readonly string[]) {
    this.isDry = flags.includes('--dry-run')
    this.#isJson = flags.includes('--json')
  }

  static of({ dryRun, json }: { readonly dryRun?: true; readonly json?: true }): StepReporter {
    return new StepReporter([...(dryRun ? ['--dry-run'] : []), ...(json ? ['--json'] : [])])
  }

  print(subject: string, text: string): void {
    this.all.push({ subject, text })
    if (!this.#isJson) console.log(formatLabelledRows([[subject, text]]).join('\n'))
  }

  /** Performs a step and prints it. In a dry run, only prints what would be done. */
  async perform(
    subject: string,
    [verb, object]: readonly [keyof typeof past, string],
    act: () => Promise<unknown>,
  ): Promise<void> {
    if (!this.isDry) await act()
    this.print(subject, `${this.isDry ? `would ${verb}` : past[verb]} ${object}`)
  }
}
