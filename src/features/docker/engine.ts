/** Calls dockerd's API over its unix socket. Every failure is a DockerEngineError that suggests a fix. */

import { type IncomingMessage, type RequestOptions, request } from 'node:http'
import { constants } from 'node:os'
import { CodedError } from '../../ports/errors.ts'
import { objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { splitLines } from '../../wire/lines.ts'

export class DockerEngineError extends CodedError<
  'usage' | 'docker-unreachable' | 'docker-refused'
> {}

/** A 404 from Docker. Only this error proves that an object does not exist. */
class NotFound extends DockerEngineError {}

export type DockerLabels = ReadonlyMap<string, string>

export interface DockerNetwork {
  readonly name: string
  readonly driver: string
  readonly ipamDriver: string
  readonly subnets: readonly string[]
  readonly families: readonly (4 | 6)[]
  readonly options: ReadonlyMap<string, string>
}

export interface InspectedContainer {
  readonly id: string
  readonly name: string
  /** The id of the container's image. */
  readonly image: string
  /** All labels, including those inherited from the image. */
  readonly labels: DockerLabels
  /** The id of the container whose network namespace this container shares, or an empty string. */
  readonly networkOwner: string
  readonly endpoints: readonly DockerEndpoint[]
  /** The name servers given with `--dns`. */
  readonly resolvers: readonly string[]
  readonly isRunning: boolean
  readonly isPaused: boolean
  /** The start time, which identifies one run of the container. */
  readonly startedAt: string
  readonly hasHealthCheck: boolean
  /** `starting`, `healthy` or `unhealthy`. Empty without a health check. */
  readonly health: string
  /** The container's stop signal, and the grace period after it. */
  readonly stop: { readonly signal: number; readonly timeoutMs: number }
  /** True if the container has a restart policy. */
  readonly restarts: boolean
  /** The error of the container's last start, or an empty string. */
  readonly error: string
}

/** A container's attachment to one network. */
export interface DockerEndpoint {
  /** The id of the network. */
  readonly network: string
  /** True for Docker's default network, `bridge`. */
  readonly isDefault: boolean
  readonly addresses: readonly string[]
  readonly mac: string
  readonly aliases: readonly string[]
}

export type DockerEvent =
  /** A container started, joined a network or was renamed. */
  | { readonly type: 'container'; readonly id: string }
  | { readonly type: 'disconnected'; readonly id: string; readonly network: string }
  | { readonly type: 'stopped' | 'removed'; readonly id: string }
  /** A container's health changed, or it was paused or resumed. */
  | { readonly type: 'state'; readonly id: string; readonly state: Partial<InspectedContainer> }
  | { readonly type: 'signalled'; readonly id: string; readonly signal: number }
  /** A network was created or removed. */
  | { readonly type: 'networks' }

export type DockerEngine = ReturnType<typeof createDockerClient>

/** Turns a "not found" error from Docker into undefined. */
export const ignoreNotFound = <T>(answer: Promise<T>): Promise<T | undefined> =>
  answer.catch((thrown) => {
    if (thrown instanceof NotFound) return undefined
    throw thrown
  })

/** True if Docker responded with an error, as opposed to being unreachable. */
export const isDockerErrorResponse = (thrown: unknown): boolean =>
  thrown instanceof DockerEngineError && thrown.code === 'docker-refused'

/**
 * Creates a client for dockerd. `host` has the format of DOCKER_HOST. Throws a DockerEngineError if it is not a unix
 * socket.
 */
export function createDockerClient(host: string, withinMs = answerMs) {
  const path = /^unix:\/\/(\/.+)$/.exec(host)?.[1]
  if (path === undefined) {
    const message = `Docker at ${JSON.stringify(host)} is not on this host: write --docker-host unix:///var/run/docker.sock`
    throw new DockerEngineError('usage', message)
  }
  const call = (method: 'GET' | 'POST' | 'DELETE', url: string, body?: object) =>
    exchange({ socketPath: path, method, path: url, signal: AbortSignal.timeout(withinMs) }, body)
  return {
    version: async () => textOf(objectOrEmpty(await call('GET', '/version')).Version),
    isRootless: async () =>
      listOf(objectOrEmpty(await ignoreNotFound(call('GET', '/info'))).SecurityOptions).includes(
        'name=rootless',
      ),
    networks: async () => listOf(await call('GET', '/networks')).map(networkOf),
    nameOf: async (id: string) => networkOf(await call('GET', `/networks/${id}`)).name,
    create: (network: DockerNetwork) => call('POST', '/networks/create', bodyOf(network)),
    remove: (network: string) => call('DELETE', `/networks/${network}`),
    /** The network's containers, including those that are still starting. */
    attached: async (network: string) => attachedTo(await call('GET', `/networks/${network}`)),
    /** The ids of the network's containers that have exited or were never started. */
    stopped: async (network: string) => {
      const filters = JSON.stringify({ network: [network], status: ['created', 'exited'] })
      const listed = await call('GET', `/containers/json?${new URLSearchParams({ filters })}`)
      return listOf(listed).map((each) => containerOf(each).id)
    },
    /** Lists the running containers. Docker omits their network aliases from this list. */
    containers: async (): Promise<
      Pick<InspectedContainer, 'id' | 'endpoints' | 'networkOwner'>[]
    > => listOf(await call('GET', '/containers/json')).map(containerOf),
    container: async (id: string) => containerOf(await call('GET', `/containers/${id}/json`)),
    imageLabels: async (id: string) => labelsOf(await call('GET', `/images/${id}/json`)),
    /** Streams Docker's container and network events, beginning with those of the last few seconds. */
    changes: (signal: AbortSignal) => changes(path, signal),
  }
}

async function changes(path: string, signal: AbortSignal): Promise<AsyncIterable<DockerEvent>> {
  const query = new URLSearchParams({
    since: String(Math.floor(Date.now() / 1_000) - 5),
    filters: JSON.stringify({
      type: ['container', 'network'],
      event: [
        ...['start', 'die', 'rename', 'connect', 'disconnect', 'create', 'destroy'],
        ...['kill', 'health_status', 'pause', 'unpause'],
      ],
    }),
  })
  const options = {
    socketPath: path,
    path: `/events?${query}`,
    signal,
    headers: { host: 'docker' },
  }
  // Stream errors can be ignored here, because they are also thrown to the code that iterates over the events.
  const answer = await send(options, async (events) => events.on('error', () => {}))
  if (answer.statusCode !== 200)
    throw new DockerEngineError(
      'docker-refused',
      `Docker refuses to send events: status ${answer.statusCode}`,
    )
  return changedIn(answer.setEncoding('utf8'))
}

async function* changedIn(events: AsyncIterable<string>): AsyncGenerator<DockerEvent> {
  for await (const line of splitLines(events, answerBytesMax))
    yield* [changeOf(parse(line)) ?? []].flat()
}

function changeOf(event: unknown): DockerEvent | undefined {
  const { Type, Action, Actor } = objectOrEmpty(event)
  const { ID, Attributes } = objectOrEmpty(Actor)
  if (Type === 'container' && Action === 'die') return { type: 'stopped', id: textOf(ID) }
  const [action, health = ''] = textOf(Action).split(': ')
  if (action === 'kill')
    return { type: 'signalled', id: textOf(ID), signal: Number(objectOrEmpty(Attributes).signal) }
  if (action === 'health_status') return { type: 'state', id: textOf(ID), state: { health } }
  // Report a paused container as unhealthy. Docker marks it unhealthy too, but sends no health event until a check
  // passes again.
  if (action === 'pause')
    return { type: 'state', id: textOf(ID), state: { isPaused: true, health: 'unhealthy' } }
  if (action === 'unpause') return { type: 'state', id: textOf(ID), state: { isPaused: false } }
  if (Type === 'container' && Action !== 'create')
    return { type: Action === 'destroy' ? 'removed' : 'container', id: textOf(ID) }
  if (Type !== 'network') return undefined
  const id = textOf(objectOrEmpty(Attributes).container)
  if (Action === 'disconnect') return { type: 'disconnected', id, network: textOf(ID) }
  return Action === 'connect' ? { type: 'container', id } : { type: 'networks' }
}

/** The timeout for a request to dockerd. It is a little longer than dockerd's own wait for a missing driver plugin. */
const answerMs = 45_000
const answerBytesMax = 16 * 1_048_576

type Target = RequestOptions & { readonly socketPath: string }

async function exchange(target: Target, body?: object): Promise<unknown> {
  const read = async (message: IncomingMessage) => {
    const text = await readBody(message, answerBytesMax)
    if (text === undefined) throw new Error('its answer is too long')
    return { status: message.statusCode ?? 0, text }
  }
  const headers = { host: 'docker', 'content-type': 'application/json' }
  const { status, text } = await send({ ...target, headers }, read, body)
  const answer = parse(text)
  if (status < 300) return answer
  const message = textOf(objectOrEmpty(answer).message) || `status ${status}`
  throw new (status === 404 ? NotFound : DockerEngineError)('docker-refused', message)
}

/**
 * Sends a request to Docker and passes the response to `read`. If either step fails, rejects with an error saying that
 * Docker is unreachable.
 */
const send = <T>(
  target: Target,
  read: (answer: IncomingMessage) => Promise<T>,
  body?: object,
): Promise<T> =>
  new Promise((resolve, reject) => {
    const fail = (error: Error) => reject(unreachable(error, target.socketPath))
    request(target, (answer) => read(answer).then(resolve, fail))
      .on('error', fail)
      .end(JSON.stringify(body))
  })

/** Reads the body as text. Stops and returns undefined as soon as it exceeds `bytesMax`. */
export async function readBody(
  body: AsyncIterable<Buffer>,
  bytesMax: number,
): Promise<string | undefined> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of body) {
    chunks.push(chunk)
    bytes += chunk.length
    if (bytes > bytesMax) return undefined
  }
  return Buffer.concat(chunks).toString('utf8')
}

function unreachable(
  { code = '', message }: NodeJS.ErrnoException,
  path: string,
): DockerEngineError {
  const texts: Readonly<Record<string, string>> = {
    ENOENT: `no Docker runs on ${path}: start it, or name its socket (--docker-host unix://PATH)`,
    ECONNREFUSED: `Docker at ${path} is gone: start it again`,
    EACCES: `no permission to use ${path}: be root or in its group`,
    ABORT_ERR: `Docker at ${path} does not answer within ${answerMs / 1_000} s`,
  }
  const text = texts[code] ?? `cannot talk to Docker at ${path}: ${message}`
  return new DockerEngineError('docker-unreachable', text)
}

function parse(text: string): unknown {
  try {
    return text.trim() === '' ? {} : JSON.parse(text)
  } catch {
    throw new DockerEngineError(
      'docker-unreachable',
      `the server on that socket is not Docker: ${text.slice(0, 80)}`,
    )
  }
}

function networkOf(value: unknown): DockerNetwork {
  const network = objectOrEmpty(value)
  const ipam = objectOrEmpty(network.IPAM)
  const options = Object.entries(objectOrEmpty(network.Options))
  const subnets = listOf(ipam.Config ?? []).map((config) => textOf(objectOrEmpty(config).Subnet))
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
  Object.values(objectOrEmpty(objectOrEmpty(network).Containers))
    .map(objectOrEmpty)
    .map(({ Name, IPv4Address, IPv6Address }) => ({
      name: textOf(Name),
      addresses: [IPv4Address, IPv6Address].map((each) => textOf(each).replace(/\/.*/, '')),
    }))

function containerOf(value: unknown): InspectedContainer {
  const { Id, Name, Image, Config, HostConfig, State, NetworkSettings } = objectOrEmpty(value)
  const { StopSignal, StopTimeout } = objectOrEmpty(Config)
  const health = textOf(objectOrEmpty(objectOrEmpty(State).Health).Status)
  const stopSeconds = typeof StopTimeout === 'number' ? StopTimeout : 10
  const networks = Object.entries(objectOrEmpty(objectOrEmpty(NetworkSettings).Networks))
  return {
    id: textOf(Id),
    name: textOf(Name).replace(/^\//, ''),
    image: textOf(Image),
    labels: labelsOf(value),
    networkOwner: /^container:(.*)/.exec(textOf(objectOrEmpty(HostConfig).NetworkMode))?.[1] ?? '',
    endpoints: networks.map(([name, endpoint]) => {
      const { NetworkID, IPAddress, GlobalIPv6Address, MacAddress, Aliases } =
        objectOrEmpty(endpoint)
      return {
        network: textOf(NetworkID),
        isDefault: name === 'bridge',
        addresses: [IPAddress, GlobalIPv6Address].map(textOf),
        mac: textOf(MacAddress).toLowerCase(),
        aliases: listOf(Aliases).map(textOf),
      }
    }),
    resolvers: listOf(objectOrEmpty(HostConfig).Dns).map(textOf),
    isRunning: objectOrEmpty(State).Running === true,
    isPaused: objectOrEmpty(State).Paused === true,
    startedAt: textOf(objectOrEmpty(State).StartedAt),
    hasHealthCheck: health !== '',
    health,
    stop: {
      signal: signalOf(textOf(StopSignal) || 'SIGTERM'),
      timeoutMs: stopSeconds < 0 ? Number.POSITIVE_INFINITY : 1_000 * stopSeconds,
    },
    restarts: !['', 'no'].includes(
      textOf(objectOrEmpty(objectOrEmpty(HostConfig).RestartPolicy).Name),
    ),
    error: textOf(objectOrEmpty(State).Error),
  }
}

/** Parses a signal as Docker does: a number, or a name with or without SIG. Real-time signals use glibc's numbers. */
function signalOf(text: string): number {
  const [name = '', offset = 0] = text
    .toUpperCase()
    .replace(/^SIG/, '')
    .split(/(?=[+-])/)
  const numbers = new Map(Object.entries({ ...constants.signals, SIGRTMIN: 34, SIGRTMAX: 64 }))
  return (numbers.get(`SIG${name}`) ?? Number(name)) + Number(offset)
}

function labelsOf(inspected: unknown): DockerLabels {
  const labels = Object.entries(
    objectOrEmpty(objectOrEmpty(objectOrEmpty(inspected).Config).Labels),
  )
  return new Map(labels.map(([key, value]) => [key, textOf(value)]))
}

const bodyOf = (network: DockerNetwork): object => ({
  Name: network.name,
  Driver: network.driver,
  // Make Docker reject a duplicate network name. Before version 25, it allows duplicates by default.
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
