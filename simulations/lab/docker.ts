/** Runs the docker and Compose clients. */

import { type LabProgramResult, type RunOptions, run, runAllowingFailure } from './programs.ts'

export class DockerCli {
  readonly variables: NodeJS.ProcessEnv
  #compose: readonly [string, ...string[]] | undefined

  /** `endpoint` has the format of DOCKER_HOST. */
  constructor(endpoint: string) {
    this.variables = { DOCKER_HOST: endpoint }
  }

  /** Runs `docker` and resolves with its output. Rejects with its error message. */
  run(...words: readonly string[]): Promise<string> {
    return run(['docker', ...words], { variables: this.variables })
  }

  /** Runs `docker` and resolves regardless of the exit code. */
  attempt(
    words: readonly string[],
    options?: Pick<RunOptions, 'timeoutMs'>,
  ): Promise<LabProgramResult> {
    return runAllowingFailure(['docker', ...words], { ...options, variables: this.variables })
  }

  /** Runs `docker inspect`. `format` is a Go template, such as `{{.State.Pid}}`. */
  async inspect(container: string, format: string): Promise<string> {
    return (await this.run('inspect', container, '--format', format)).trim()
  }

  /** Runs Compose v2 if it is installed, or else docker-compose. `variables` are substituted in the compose file. */
  async compose(
    { file, project }: { readonly file: string; readonly project: string },
    words: readonly string[],
    variables: NodeJS.ProcessEnv = {},
  ): Promise<string> {
    this.#compose ??= await this.#findCompose()
    const command = [...this.#compose, '--file', file, '--project-name', project, ...words]
    return run(command, { variables: { ...this.variables, ...variables } })
  }

  async #findCompose(): Promise<readonly [string, ...string[]]> {
    const { exitCode } = await this.attempt(['compose', 'version'])
    return exitCode === 0 ? ['docker', 'compose'] : ['docker-compose']
  }
}
