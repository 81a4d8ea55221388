/** Manages containers, volumes and plugins through dockerd's API. */

import type { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { createDockerClient, ignoreNotFound } from '../../docker/docker-client.ts'
import { readOwnContainerId } from '../../docker/dockerd.ts'
import { defaultDockerSocket } from '../layout.ts'

/** The part of Docker's description of a container that an installation reads. */
export interface Container {
  readonly Id: string
  readonly Name: string
  /** The id of the image. */
  readonly Image: string
  readonly State: { readonly Running: boolean; readonly Restarting: boolean }
  readonly Config: {
    /** The image as the operator has named it. */
    readonly Image: string
    readonly Entrypoint: readonly string[] | null
    readonly Cmd: readonly string[] | null
    readonly Labels: Readonly<Record<string, string>> | null
  }
  readonly HostConfig: { readonly NetworkMode: string }
  readonly Mounts: readonly { readonly Source: string; readonly Destination: string }[]
}

interface DockerdInfo {
  readonly LoggingDriver: string
  readonly SecurityOptions: readonly string[] | null
}

export interface Plugin {
  readonly Name: string
  readonly Enabled: boolean
}

export type OutputWriter = (stream: 'stdout' | 'stderr', bytes: Buffer) => void

export type Dockerd = ReturnType<typeof connectToDockerd>

export function connectToDockerd(socket = defaultDockerSocket) {
  const { call, openStream, startContainer } = createDockerClient(`unix://${socket}`)
  const inspect = (name: string) =>
    ignoreNotFound(call('GET', `/containers/${name}/json`)) as Promise<Container | undefined>
  const info = () => call('GET', '/info') as Promise<DockerdInfo>
  const act = (name: string, action: string) => call('POST', `/containers/${name}/${action}`)
  const create = (name: string, definition: object) =>
    call('POST', `/containers/create?name=${name}`, definition)
  /** Resolves once dockerd is watching, with a function that waits for the exit code. */
  const watchRemoval = async (name: string): Promise<() => Promise<number>> => {
    const answer = await openStream('POST', `/containers/${name}/wait?condition=removed`)
    return async () => Number(JSON.parse(String(await buffer(answer))).StatusCode)
  }
  return {
    socket,
    inspect,
    /** Returns undefined if this process runs in no container of this dockerd. */
    async inspectOwnContainer(): Promise<Container | undefined> {
      const id = await readOwnContainerId()
      return id === undefined ? undefined : inspect(id)
    },
    info,
    securityOptions: async () => (await info()).SecurityOptions ?? [],
    create,
    start: startContainer,
    stop: (name: string) => ignoreNotFound(act(name, 'stop')),
    terminate: (name: string) => act(name, 'kill?signal=SIGTERM'),
    rename: (name: string, to: string) => act(name, `rename?name=${to}`),
    /** Also removes the container's anonymous volumes. */
    remove: (name: string) => ignoreNotFound(call('DELETE', `/containers/${name}?force=1&v=1`)),
    waitForRemoval: async (name: string) => (await ignoreNotFound(watchRemoval(name)))?.(),
    /** Runs a container whose definition has `AutoRemove`, and returns its exit code. */
    async run(name: string, definition: object, write: OutputWriter): Promise<number> {
      await create(name, definition)
      const url = `/containers/${name}/attach?stream=1&stdout=1&stderr=1`
      const output = await openStream('POST', url)
      try {
        const exitCode = await watchRemoval(name)
        await startContainer(name)
        await demultiplex(output, write)
        return await exitCode()
      } finally {
        output.destroy()
      }
    },
    async readLog(name: string, sinceMs: number, write: OutputWriter): Promise<void> {
      const query = `stdout=1&stderr=1&since=${sinceMs / 1_000}`
      await demultiplex(await openStream('GET', `/containers/${name}/logs?${query}`), write)
    },
    hasVolume: async (name: string) =>
      (await ignoreNotFound(call('GET', `/volumes/${name}`))) !== undefined,
    removeVolume: (name: string) => call('DELETE', `/volumes/${name}`),
    plugins: async () => ((await call('GET', '/plugins')) ?? []) as readonly Plugin[],
    /** `archive` is a tar file with config.json and rootfs/. */
    createPlugin: async (name: string, archive: Uint8Array) =>
      buffer(await openStream('POST', `/plugins/create?name=${name}`, archive)),
    enablePlugin: (name: string) => call('POST', `/plugins/${name}/enable?timeout=0`),
    removePlugin: (name: string) => call('DELETE', `/plugins/${name}?force=1`),
  }
}

/** Splits a container's output. Each frame begins with the stream's number, three zeros, and its length. */
async function demultiplex(frames: Readable, write: OutputWriter): Promise<void> {
  const headerBytes = 8
  let pending = Buffer.alloc(0)
  for await (const chunk of frames) {
    pending = Buffer.concat([pending, chunk])
    while (pending.length >= headerBytes) {
      const end = headerBytes + pending.readUInt32BE(4)
      if (pending.length < end) break
      write(pending[0] === 1 ? 'stdout' : 'stderr', pending.subarray(headerBytes, end))
      pending = pending.subarray(end)
    }
  }
}

/** Inside the containers that `starling up` makes, the socket has the same path as on the host. */
export const connectToHostsDockerd = (): Dockerd =>
  connectToDockerd(process.env.DOCKER_HOST?.replace('unix://', '') || undefined)
