/** Runs Prometheus on a lab host and queries it from outside the network namespace. */

import { spawn } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { PortForwarder } from './forward.ts'
import type { LabHost } from './host.ts'

/** A result of an instant query. */
export interface PrometheusSample {
  readonly metric: Readonly<Record<string, string>>
  readonly value: number
}

export interface ScrapeOptions {
  /** Content of a rules file. */
  readonly rules: string
  readonly job: string
  /** The scrape targets, as `address:port`. */
  readonly targets: readonly string[]
}

/** The port on which Prometheus listens, on the namespace's loopback interface. */
const port = 9_090

export class LabPrometheus {
  readonly #forwarder: PortForwarder

  private constructor(forwarder: PortForwarder) {
    this.#forwarder = forwarder
  }

  /** Starts Prometheus, which scrapes and evaluates rules every second. The lab kills it when the host is removed. */
  static async start(
    host: LabHost,
    { rules, job, targets }: ScrapeOptions,
  ): Promise<LabPrometheus> {
    const directory = join(host.directory, 'prometheus')
    await mkdir(directory, { recursive: true })
    const config = {
      global: { scrape_interval: '1s', scrape_timeout: '1s', evaluation_interval: '1s' },
      rule_files: ['rules.yml'],
      scrape_configs: [{ job_name: job, static_configs: [{ targets }] }],
    }
    await writeFile(join(directory, 'rules.yml'), rules)
    await writeFile(join(directory, 'prometheus.yml'), stringify(config))
    const words = [
      'prometheus',
      `--config.file=${join(directory, 'prometheus.yml')}`,
      `--storage.tsdb.path=${join(directory, 'data')}`,
      `--web.listen-address=127.0.0.1:${port}`,
    ]
    spawn('ip', ['netns', 'exec', host.namespace, ...words], { stdio: 'ignore' })
    return new LabPrometheus(await PortForwarder.start(host.namespace, port))
  }

  async stop(): Promise<void> {
    await this.#forwarder.stop()
  }

  /** Runs an instant query. Rejects if Prometheus is not ready or the expression is invalid. */
  async query(expression: string): Promise<readonly PrometheusSample[]> {
    const query = encodeURIComponent(expression)
    const answer = await fetch(
      `http://127.0.0.1:${this.#forwarder.port}/api/v1/query?query=${query}`,
    )
    const { status, error, data } = (await answer.json()) as {
      status: string
      error?: string
      data: { result: { metric: Record<string, string>; value: [number, string] }[] }
    }
    if (status !== 'success') throw new Error(`${error}: ${expression}`)
    return data.result.map(({ metric, value: [, text] }) => ({ metric, value: Number(text) }))
  }
}
