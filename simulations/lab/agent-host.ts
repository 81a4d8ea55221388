/**
 * A host in a network namespace, whose agent is reached through its API socket. This class does not start the agent.
 */

import { dirname, join } from 'node:path'
import { type ApiClient, connectApi } from '../../src/api/client.ts'
import { loadFeatureProtos } from '../../src/cli/feature.ts'
import { features } from '../../src/features/features.ts'
import type { RpcMethods, StatusResponse } from '../../src/wire/proto/starling.ts'
import { eth0AddressIn, type IpRouteEntry, ip, routesIn } from './iproute.ts'
import type { ObservedHost } from './observed.ts'
import { type LabProgramResult, runAllowingFailure } from './programs.ts'
import { recordSeenLogCode } from './seen-codes.ts'

export type HostLocation = Pick<AgentHost, 'name' | 'namespace' | 'address' | 'directory'>

/** A compile cache that all lab agents share, so that the code is compiled only once. */
export const compileCacheDirectory = new URL(
  '../../node_modules/.cache/starling-lab',
  import.meta.url,
).pathname

export const labEnvironment: NodeJS.ProcessEnv = {
  NODE_COMPILE_CACHE: compileCacheDirectory,
  ...process.env,
  // Put this Node binary first in PATH, so that child processes use the same one.
  PATH: `${dirname(process.execPath)}:${process.env.PATH}`,
}

/**
 * The path of the starling executable. It is src/starling.ts, unless the LAB_PROGRAM environment variable points to a
 * build.
 */
export const starlingExecutable =
  process.env.LAB_PROGRAM ?? new URL('../../src/starling.ts', import.meta.url).pathname

export class AgentHost {
  readonly name: string
  readonly namespace: string
  readonly address: string
  readonly directory: string
  readonly socket: string
  /** The default time limit of `callApi`. */
  protected readonly callTimeoutMs: number = 10_000

  constructor({ name, namespace, address, directory }: HostLocation) {
    this.name = name
    this.namespace = namespace
    this.address = address
    this.directory = directory
    this.socket = join(directory, 'starling.sock')
  }

  /** Calls the agent's API directly, which is faster than running a command. Rejects with an ApiError on failure. */
  async callApi<Name extends keyof RpcMethods>(
    name: Name,
    request: Partial<RpcMethods[Name][0]> = {},
    timeoutMs = this.callTimeoutMs,
  ): Promise<RpcMethods[Name][1]> {
    const answer = await this.withApi((api) =>
      api.call(name, request as RpcMethods[Name][0], timeoutMs),
    )
    if ('problems' in answer) for (const { code } of answer.problems) recordSeenLogCode(code)
    return answer
  }

  async withApi<T>(use: (api: ApiClient) => Promise<T>): Promise<T> {
    const api = await connectApi(this.socket, await loadFeatureProtos(features))
    return use(api).finally(() => api.close())
  }

  /** Runs a starling command against this agent. */
  cli(...args: string[]): Promise<LabProgramResult> {
    return this.#runCli([], args)
  }

  /** Like `cli`, but runs inside the host's network namespace, for commands that inspect interfaces. */
  cliInNamespace(...args: string[]): Promise<LabProgramResult> {
    return this.#runCli(['ip', 'netns', 'exec', this.namespace], args)
  }

  ip(command: string): Promise<string> {
    return ip(`-n ${this.namespace} ${command}`)
  }

  /** Returns starling's routes on this host, as `ip route` shows them. */
  routes(family: 4 | 6 = 4): Promise<IpRouteEntry[]> {
    return routesIn(this.namespace, 'proto 83', family)
  }

  /** Collects the state that the checkers need. Rejects if the agent does not respond. */
  async observe(): Promise<ObservedHost & { readonly status: StatusResponse }> {
    const [status, { routes }] = await Promise.all([this.callApi('Status'), this.callApi('Routes')])
    const [kernel, address] = await Promise.all([this.routes(), eth0AddressIn(this)])
    return { name: this.name, address, status, kernel, reported: routes }
  }

  #runCli(wrapper: readonly string[], args: readonly string[]): Promise<LabProgramResult> {
    const command = [
      ...wrapper,
      process.execPath,
      starlingExecutable,
      ...args,
      '--socket',
      this.socket,
    ]
    return runAllowingFailure(command, { env: labEnvironment })
  }
}
