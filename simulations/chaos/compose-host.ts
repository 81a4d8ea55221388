/**
 * A host of the Compose project: a container that runs an agent. It is inspected through Docker, the starling CLI and
 * its kernel routes.
 */

import type { DockerCli } from '../lab/docker.ts'
import { type LogLine, parseLogLine } from '../lab/host.ts'
import { eth0AddressIn, type IpRouteEntry } from '../lab/iproute.ts'
import type { ObservedAgentStatus, ObservedHost, RouteReportedByAgent } from '../lab/observed.ts'
import { type LabProgramResult, run } from '../lab/programs.ts'

export class ComposeHost {
  readonly id: string
  readonly name: string
  readonly #docker: DockerCli

  constructor(docker: DockerCli, id: string, name: string) {
    this.#docker = docker
    this.id = id
    this.name = name
  }

  /** Collects the host's status and routes. Rejects if the agent does not respond. */
  async observe(): Promise<ObservedHost> {
    return {
      name: this.name,
      address: await this.address(),
      status: await this.#runJsonCommand<ObservedAgentStatus>('status'),
      kernel: await this.routes(),
      reported: (await this.#runJsonCommand<{ routes: RouteReportedByAgent[] }>('routes')).routes,
    }
  }

  /** Runs `starling WORDS` in the container. */
  cli(...args: readonly string[]): Promise<LabProgramResult> {
    return this.#docker.runAllowingFailure(['exec', this.id, 'starling', ...args])
  }

  async routes(): Promise<IpRouteEntry[]> {
    return JSON.parse((await this.ip('-j route show proto 83')) || '[]') as IpRouteEntry[]
  }

  /** Runs this machine's `ip` in the container's network namespace, because the image has none. */
  async ip(command: string): Promise<string> {
    const pid = String(await this.pid())
    return run(['nsenter', '--target', pid, '--net', 'ip', ...command.split(' ')])
  }

  /** Returns the agent's pid as seen from outside its container, or 0 if it is not running. */
  async pid(): Promise<number> {
    return Number(await this.#docker.inspect(this.id, '{{.State.Pid}}'))
  }

  async exitCode(): Promise<number> {
    return Number(await this.#docker.inspect(this.id, '{{.State.ExitCode}}'))
  }

  /** Returns the address of the container's eth0. */
  address(): Promise<string> {
    return eth0AddressIn(this)
  }

  async log(): Promise<LogLine[]> {
    const { stdout, stderr } = await this.#docker.runAllowingFailure(['logs', this.id])
    return `${stdout}${stderr}`.split('\n').filter(Boolean).map(parseLogLine)
  }

  /**
   * Runs a command with --json and parses its output. Exit code 1 is accepted, because it only means that the output
   * reports a problem.
   */
  async #runJsonCommand<T>(command: string): Promise<T> {
    const { exitCode, stdout, stderr } = await this.cli(command, '--json')
    if (exitCode === 0 || exitCode === 1) return JSON.parse(stdout) as T
    throw new Error(`starling ${command}: exit code ${exitCode}: ${stderr}`)
  }
}
