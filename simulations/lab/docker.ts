/** Runs the docker and Compose clients. */

import { type LabProgramResult, type RunOptions, run, runAllowingFailure } from './programs.ts'

export class DockerCli {
  readonly env: NodeJS.ProcessEnv
  #composeCommand: readonly [string, ...string[]] | undefined

  /** `endpoint` has the format of DOCKER_HOST. */
  constructor(endpoint: string) {
    this.env = { DOCKER_HOST: endpoint }
  }

  /** Runs `docker` and resolves with its output. Rejects with its error message. */
  run(...args: readonly string[]): Promise<string> {
    return run(['docker', ...args], { env: this.env })
  }

  /** Runs `docker` and resolves regardless of the exit code. */
  runAllowingFailure(
    args: readonly string[],
    options?: Pick<RunOptions, 'timeoutMs'>,
  ): Promise<LabProgramResult> {
    return runAllowingFailure(['docker', ...args], { ...options, env: this.env })
  }

  /** Runs `docker inspect`. `format` is a Go template, such as `{{.State.Pid}}`. */
  async inspect(container: string, format: string): Promise<string> {
    return (await this.run('inspect', container, '--format', format)).trim()
  }

  /** Runs Compose v2 if it is installed, or else docker-compose. `variables` are substituted in the compose file. */
  async compose(
    { file, project }: { readonly file: string; readonly project: string },
    args: readonly string[],
    variables: NodeJS.ProcessEnv = {},
  ): Promise<string> {
    this.#composeCommand ??= await this.#findCompose()
    const command = [...this.#composeCommand, '--file', file, '--project-name', project, ...args]
    return run(command, { env: { ...this.env, ...variables } })
  }

  async #findCompose(): Promise<readonly [string, ...string[]]> {
    const { exitCode } = await this.runAllowingFailure(['compose', 'version'])
    return exitCode === 0 ? ['docker', 'compose'] : ['docker-compose']
  }
}
