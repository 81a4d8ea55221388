/** Calls dockerd's API over its unix socket. Every failure is an EngineError that names the fix. */

import { type IncomingMessage, request } from 'node:http'
import { CodedError } from '../../ports/thrown.ts'
import { objectOf } from '../../wire/files/foreign-json.ts'
import { linesIn } from '../../wire/lines.ts'

export class EngineError extends CodedError<'usage' | 'docker-unreachable' | 'docker-refused'> {}

/** Docker does not have the thing that was asked for. Any other refusal proves nothing about that. */
class NotFound extends EngineError {}

export type Labels = ReadonlyMap<string, string>

export interface Network {
  readonly name: string
  readonly driver: string
  readonly ipamDriver: string
  readonly subnets: readonly string[]
  readonly families: readonly (4 | 6)[]
  readonly options: ReadonlyMap<string, string>
}

export interface Container {
  readonly id: string
  readonly name: string
  /** The id of its image. */
  readonly image: string
  /** Includes those of its image. */
  readonly labels: Labels
  /** The id of the container whose network it uses, or an empty text. */
  readonly networkOwner: string
  readonly endpoints: readonly Endpoint[]
  /** From `--dns`. */
  readonly resolvers: readonly string[]
  readonly isRunning: boolean
  /** It has a restart policy. */
  readonly restarts: boolean
  /** Why its last start failed, or an empty text. */
  readonly error: string
}

/** A container's place on one network. */
export interface Endpoint {
  /** The id of the network. */
  readonly network: string
  /** The network is the one that Docker calls `bridge`. */
  readonly isDefault: boolean
  readonly addresses: readonly string[]
  readonly mac: string
  readonly aliases: readonly string[]
}

export type Change =
  /** It started, joined a network or was renamed. */
  | { readonly type: 'container'; readonly id: string }
  | { readonly type: 'disconnected'; readonly id: string; readonly network: string }
  | { readonly type: 'stopped' | 'removed'; readonly id: string }
  /** A network was created or removed. */
  | { readonly type: 'networks' }

export interface Engine {
  version(): Promise<string>
  isRootless(): Promise<boolean>
  networks(): Promise<readonly Network[]>
  nameOf(id: string): Promise<string>
  create(network: Network): Promise<void>
  remove(network: string): Promise<void>
  /** The network's containers, including those that are still starting. */
  attached(network: string): Promise<readonly { name: string; addresses: readonly string[] }[]>
  /** The running containers. The list lacks their aliases. */
  containers(): Promise<readonly Pick<Container, 'id' | 'endpoints' | 'networkOwner'>[]>
  /** The ids of the network's containers that do not run. */
  stopped(network: string): Promise<readonly string[]>
  container(id: string): Promise<Container>
  imageLabels(id: string): Promise<Labels>
  /** The changes from a few seconds ago on. */
  changes(signal: AbortSignal): Promise<AsyncIterable<Change>>
}

/** Resolves with undefined if Docker has removed the thing meanwhile. */
export const unlessGone = <T>(answer: Promise<T>): Promise<T | undefined> =>
  answer.catch((thrown) => {
    if (thrown instanceof NotFound) return undefined
    throw thrown
  })

/** True if Docker has answered, so that it may well answer other requests. */
export const isRefusal = (thrown: unknown): boolean =>
  thrown instanceof EngineError && thrown.code === 'docker-refused'

/** `host` has the format of DOCKER_HOST. Throws an EngineError if it is not a unix socket. */
export function engineAt(host: string, withinMs = answerMs): Engine {
  const path = /^unix:\/\/(\/.+)$/.exec(host)?.[1]
  if (path === undefined) {
    const message = `Docker at ${JSON.stringify(host)} is not on this host: write --docker-host unix:///var/run/docker.sock`
    throw new EngineError('usage', message)
  }
  const call = (method: Exchange['method'], url: string, body?: unknown) =>
    exchange({ path, method, url, body, withinMs })
  return {
    version: async () => textOf(objectOf(await call('GET', '/version')).Version),
    isRootless: async () =>
      listOf(objectOf(await unlessGone(call('GET', '/info'))).SecurityOptions).includes(
        'name=rootless',
      ),
    networks: async () => listOf(await call('GET', '/networks')).map(networkOf),
    nameOf: async (id) => networkOf(await call('GET', `/networks/${id}`)).name,
    create: async (network) => {
      await call('POST', '/networks/create', bodyOf(network))
    },
    remove: async (network) => {
      await call('DELETE', `/networks/${network}`)
    },
    attached: async (network) => attachedTo(await call('GET', `/networks/${network}`)),
    stopped: async (network) => {
      const filters = JSON.stringify({ network: [network], status: ['created', 'exited'] })
      const listed = await call('GET', `/containers/json?${new URLSearchParams({ filters })}`)
      return listOf(listed).map((each) => containerOf(each).id)
    },
    containers: async () => listOf(await call('GET', '/containers/json')).map(containerOf),
    container: async (id) => containerOf(await call('GET', `/containers/${id}/json`)),
    imageLabels: async (id) => labelsOf(await call('GET', `/images/${id}/json`)),
    changes: (signal) => changes(path, signal),
  }
}

async function changes(path: string, signal: AbortSignal): Promise<AsyncIterable<Change>> {
  const query = new URLSearchParams({
    since: String(Math.floor(Date.now() / 1_000) - 5),
    filters: JSON.stringify({
      type: ['container', 'network'],
      event: ['start', 'die', 'rename', 'connect', 'disconnect', 'create', 'destroy'],
    }),
  })
  const answer = await new Promise<IncomingMessage>((resolve, reject) => {
    const headers = { host: 'docker' }
    request({ socketPath: path, path: `/events?${query}`, signal, headers }, resolve)
      .on('error', (error) => reject(unreachable(error, path)))
      .end()
  })
  // Whoever reads the events gets the error.
  answer.on('error', () => {})
  if (answer.statusCode !== 200)
    throw new EngineError(
      'docker-refused',
      `Docker refuses to send events: status ${answer.statusCode}`,
    )
  return changedIn(answer.setEncoding('utf8'))
}

async function* changedIn(events: AsyncIterable<string>): AsyncGenerator<Change> {
  for await (const line of linesIn(events, answerBytesMax))
    yield* [changeOf(parse(line)) ?? []].flat()
}

function changeOf(event: unknown): Change | undefined {
  const { Type, Action, Actor } = objectOf(event)
  const { ID, Attributes } = objectOf(Actor)
  if (Type === 'container' && Action === 'die') return { type: 'stopped', id: textOf(ID) }
  if (Type === 'container' && Action !== 'create')
    return { type: Action === 'destroy' ? 'removed' : 'container', id: textOf(ID) }
  if (Type !== 'network') return undefined
  const id = textOf(objectOf(Attributes).container)
  if (Action === 'disconnect') return { type: 'disconnected', id, network: textOf(ID) }
  return Action === 'connect' ? { type: 'container', id } : { type: 'networks' }
}

/** A little longer than Docker waits for a missing driver. */
const answerMs = 45_000
const answerBytesMax = 16 * 1_048_576

interface Exchange {
  readonly path: string
  readonly method: 'GET' | 'POST' | 'DELETE'
  readonly url: string
  readonly body: unknown
  readonly withinMs: number
}

async function exchange(asked: Exchange): Promise<unknown> {
  const { status, text } = await transfer(asked)
  const answer = parse(text)
  if (status < 300) return answer
  const message = textOf(objectOf(answer).message) || `status ${status}`
  throw new (status === 404 ? NotFound : EngineError)('docker-refused', message)
}

function transfer(asked: Exchange): Promise<{ status: number; text: string }> {
  const { path, method, url, body } = asked
  return new Promise((resolve, reject) => {
    const sent = request(
      {
        socketPath: path,
        path: url,
        method,
        signal: AbortSignal.timeout(asked.withinMs),
        headers: { host: 'docker', 'content-type': 'application/json' },
      },
      (answer) => {
        const chunks: Buffer[] = []
        let bytes = 0
        answer.on('data', (chunk: Buffer) => {
          chunks.push(chunk)
          bytes += chunk.length
          if (bytes > answerBytesMax) answer.destroy(new Error('its answer is too long'))
        })
        answer.on('error', (error) => reject(unreachable(error, path)))
        answer.on('end', () =>
          resolve({ status: answer.statusCode ?? 0, text: Buffer.concat(chunks).toString('utf8') }),
        )
      },
    )
    sent.on('error', (error) => reject(unreachable(error, path)))
    sent.end(body === undefined ? undefined : JSON.stringify(body))
  })
}

function unreachable({ code = '', message }: NodeJS.ErrnoException, path: string): EngineError {
  const texts: Readonly<Record<string, string>> = {
    ENOENT: `no Docker runs on ${path}: start it, or name its socket (--docker-host unix://PATH)`,
    ECONNREFUSED: `Docker at ${path} is gone: start it again`,
    EACCES: `no permission to use ${path}: be root or in its group`,
    ABORT_ERR: `Docker at ${path} does not answer within ${answerMs / 1_000} s`,
  }
  const text = texts[code] ?? `cannot talk to Docker at ${path}: ${message}`
  return new EngineError('docker-unreachable', text)
}

function parse(text: string): unknown {
  try {
    return text.trim() === '' ? {} : JSON.parse(text)
  } catch {
    throw new EngineError(
      'docker-unreachable',
      `the server on that socket is not Docker: ${text.slice(0, 80)}`,
    )
  }
}

function networkOf(value: unknown): Network {
  const network = objectOf(value)
  const ipam = objectOf(network.IPAM)
  const options = Object.entries(objectOf(network.Options))
  const subnets = listOf(ipam.Config ?? []).map((config) => textOf(objectOf(config).Subnet))
  return {
    name: textOf(network.Name),
    driver: textOf(network.Driver),
    ipamDriver: textOf(ipam.Driver),
    subnets: subnets.filter((subnet) => subnet !== ''),
    families: [
      ...(network.EnableIPv4 === false ? [] : [4 as const]),
      ...(network.EnableIPv6 === true ? [6 as const] : []),
    ],
    options: new Map(options.map(([name, text]) => [name, textOf(text)])),
  }
}

const attachedTo = (network: unknown) =>
  Object.values(objectOf(objectOf(network).Containers))
    .map(objectOf)
    .map(({ Name, IPv4Address, IPv6Address }) => ({
      name: textOf(Name),
      addresses: [IPv4Address, IPv6Address].map((each) => textOf(each).replace(/\/.*/, '')),
    }))

function containerOf(value: unknown): Container {
  const { Id, Name, Image, HostConfig, State, NetworkSettings } = objectOf(value)
  const networks = Object.entries(objectOf(objectOf(NetworkSettings).Networks))
  return {
    id: textOf(Id),
    name: textOf(Name).replace(/^\//, ''),
    image: textOf(Image),
    labels: labelsOf(value),
    networkOwner: /^container:(.*)/.exec(textOf(objectOf(HostConfig).NetworkMode))?.[1] ?? '',
    endpoints: networks.map(([name, endpoint]) => {
      const { NetworkID, IPAddress, GlobalIPv6Address, MacAddress, Aliases } = objectOf(endpoint)
      return {
        network: textOf(NetworkID),
        isDefault: name === 'bridge',
        addresses: [IPAddress, GlobalIPv6Address].map(textOf),
        mac: textOf(MacAddress).toLowerCase(),
        aliases: listOf(Aliases).map(textOf),
      }
    }),
    resolvers: listOf(objectOf(HostConfig).Dns).map(textOf),
    isRunning: objectOf(State).Running === true,
    restarts: !['', 'no'].includes(textOf(objectOf(objectOf(HostConfig).RestartPolicy).Name)),
    error: textOf(objectOf(State).Error),
  }
}

function labelsOf(inspected: unknown): Labels {
  const labels = Object.entries(objectOf(objectOf(objectOf(inspected).Config).Labels))
  return new Map(labels.map(([key, value]) => [key, textOf(value)]))
}

const bodyOf = (network: Network): object => ({
  Name: network.name,
  Driver: network.driver,
  // Before Docker 25, two networks can have the same name without this option.
  CheckDuplicate: true,
  ...(network.families.includes(4) ? {} : { EnableIPv4: false }),
  EnableIPv6: network.families.includes(6),
  IPAM: {
    Driver: network.ipamDriver,
    Config: network.subnets.map((Subnet) => ({ Subnet })),
  },
  Options: Object.fromEntries(network.options),
})

const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : [])

const textOf = (value: unknown): string => (typeof value === 'string' ? value : '')
