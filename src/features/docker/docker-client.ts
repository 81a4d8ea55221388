/** Calls dockerd's API over its unix socket. Every failure is a DockerEngineError that suggests a fix. */

import { type IncomingMessage, type RequestOptions, request } from 'node:http'
import { constants } from 'node:os'
import { pipeline, Readable } from 'node:stream'
import { adviceIfSelinuxDenies } from '../../adapters/host/confinement.ts'
import { CodedError } from '../../ports/errors.ts'
import { objectOrEmpty } from '../../wire/files/foreign-json.ts'
import { splitLines } from '../../wire/lines.ts'

export class DockerEngineError extends CodedError<
  'usage' | 'docker-unreachable' | 'docker-refused'
> {}

/** A 404 from Docker. Only this error proves that an object does not exist. */
class DockerNotFoundError extends DockerEngineError {}

export type DockerLabels = ReadonlyMap<string, string>

export interface DockerNetwork {
  readonly name: string
  readonly driver: string
  readonly ipamDriver: string
  readonly subnets: readonly string[]
  readonly families: readonly (4 | 6)[]
  readonly options: ReadonlyMap<string, string>
  readonly hasLabels?: boolean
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
  /** The exposed ports, such as `80/tcp`. */
  readonly ports: readonly string[]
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
  readonly hasRestartPolicy: boolean
  /** The error of the container's last start, or an empty string. */
  readonly error: string
}

/** A container's attachment to one network. */
export interface DockerEndpoint {
  /** The id of the network. */
  readonly network: string
  readonly networkName: string
  readonly addresses: readonly string[]
  readonly mac: string
  readonly aliases: readonly string[]
}

export type DockerEvent =
  /** A container started, was renamed, or joined the network with the id `joined`. */
  | { readonly type: 'container'; readonly id: string; readonly joined?: string }
  | { readonly type: 'disconnected'; readonly id: string; readonly network: string }
  | { readonly type: 'created'; readonly id: string; readonly labels: DockerLabels }
  | { readonly type: 'stopped'; readonly id: string; readonly exitCode: number }
  | { readonly type: 'removed'; readonly id: string }
  /** A container's health changed, or it was paused or resumed. */
  | { readonly type: 'state'; readonly id: string; readonly state: Partial<InspectedContainer> }
  | { readonly type: 'signalled'; readonly id: string; readonly signal: number }
  /** A network was created or removed. */
  | { readonly type: 'networks' }

/** `atMs` is Docker's time of the event, in ms since 1970. */
export type TimedDockerEvent = DockerEvent & { readonly atMs?: number }

export type DockerClient = ReturnType<typeof createDockerClient>

/** Turns a "not found" error from Docker into undefined. */
export const ignoreNotFound = <T>(answer: Promise<T>): Promise<T | undefined> =>
  answer.catch((thrown) => {
    if (thrown instanceof DockerNotFoundError) return undefined
    throw thrown
  })

/** True if Docker responded with an error, as opposed to being unreachable. */
export const isDockerErrorResponse = (thrown: unknown): boolean =>
  thrown instanceof DockerEngineError && thrown.code === 'docker-refused'

/**
 * Creates a client for dockerd. `host` has the format of DOCKER_HOST. Throws a DockerEngineError if it is not a unix
 * socket.
 */
export function createDockerClient(host: string, timeoutMs = requestTimeoutMs) {
  const path = /^unix:\/\/(\/.+)$/.exec(host)?.[1]
  if (path === undefined) {
    const message = `Docker at ${JSON.stringify(host)} is not on this host: write --docker-host unix:///var/run/docker.sock`
    throw new DockerEngineError('usage', message)
  }
  const call = (method: 'GET' | 'POST' | 'DELETE', url: string, body?: object) =>
    requestJson(
      { socketPath: path, method, path: url, signal: AbortSignal.timeout(timeoutMs) },
      body,
    )
  return {
    call,
    /** Makes a call without a time limit, and returns the response as soon as it begins. */
    openStream: (method: 'GET' | 'POST' | 'PUT', url: string, body?: Uint8Array | Readable) =>
      openStream({ socketPath: path, method, path: url }, body),
    version: async () => stringOrEmpty(objectOrEmpty(await call('GET', '/version')).Version),
    info: async () => {
      const info = objectOrEmpty(await ignoreNotFound(call('GET', '/info')))
      const options = arrayOrEmpty(info.SecurityOptions)
      const rootDirectory = stringOrEmpty(info.DockerRootDir)
      // With `userns-remap`, the directory is named after the user and group that are root in containers.
      const [, uid, gid] =
        (options.includes('name=userns') && /\/(\d+)\.(\d+)$/.exec(rootDirectory)) || []
      const remappedRoot = uid ? { uid: Number(uid), gid: Number(gid) } : undefined
      return { isRootless: options.includes('name=rootless'), rootDirectory, remappedRoot }
    },
    networks: async () => arrayOrEmpty(await call('GET', '/networks')).map(parseNetwork),
    networkNameOf: async (id: string) => parseNetwork(await call('GET', `/networks/${id}`)).name,
    createNetwork: (network: DockerNetwork) =>
      call('POST', '/networks/create', createNetworkRequestBody(network)),
    removeNetwork: (network: string) => call('DELETE', `/networks/${network}`),
    /** The network's containers, including those that are still starting. */
    attachedContainers: async (network: string) =>
      parseAttachedContainers(await call('GET', `/networks/${network}`)),
    /** The ids of the network's containers that have exited or were never started. */
    stoppedContainerIds: async (network: string) => {
      const filters = JSON.stringify({ network: [network], status: ['created', 'exited'] })
      const listed = await call('GET', `/containers/json?${new URLSearchParams({ filters })}`)
      return arrayOrEmpty(listed).map((each) => parseContainer(each).id)
    },
    /** Lists the running containers. Docker omits their network aliases from this list. */
    runningContainers: async (): Promise<
      Pick<InspectedContainer, 'id' | 'endpoints' | 'networkOwner'>[]
    > => arrayOrEmpty(await call('GET', '/containers/json')).map(parseContainer),
    inspectContainer: async (id: string) =>
      parseContainer(await call('GET', `/containers/${id}/json`)),
    startContainer: (id: string) => call('POST', `/containers/${id}/start`),
    imageLabels: async (id: string) => labelsOf(await call('GET', `/images/${id}/json`)),
    /** Streams Docker's container and network events, beginning with those of the last few seconds. */
    streamEvents: (signal: AbortSignal) => openEventStream(path, signal),
  }
}

async function openEventStream(
  path: string,
  signal: AbortSignal,
): Promise<AsyncIterable<TimedDockerEvent>> {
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
  const answer = await openStream({ socketPath: path, path: `/events?${query}`, signal })
  return parseEventStream(answer.setEncoding('utf8'))
}

async function* parseEventStream(events: AsyncIterable<string>): AsyncGenerator<TimedDockerEvent> {
  for await (const line of splitLines(events, maxResponseBytes)) {
    const message = objectOrEmpty(parse(line))
    const event = parseEvent(message)
    if (event) yield { ...event, atMs: Number(message.timeNano) / 1e6 }
  }
}

function parseEvent(event: unknown): DockerEvent | undefined {
  const { Type, Action, Actor } = objectOrEmpty(event)
  const { ID, Attributes } = objectOrEmpty(Actor)
  if (Type === 'container' && Action === 'create')
    return { type: 'created', id: stringOrEmpty(ID), labels: toLabels(Attributes) }
  if (Type === 'container' && Action === 'die')
    return {
      type: 'stopped',
      id: stringOrEmpty(ID),
      exitCode: Number(objectOrEmpty(Attributes).exitCode),
    }
  const [action, health = ''] = stringOrEmpty(Action).split(': ')
  if (action === 'kill')
    return {
      type: 'signalled',
      id: stringOrEmpty(ID),
      signal: Number(objectOrEmpty(Attributes).signal),
    }
  if (action === 'health_status') return { type: 'state', id: stringOrEmpty(ID), state: { health } }
  // Report a paused container as unhealthy. Docker marks it unhealthy too, but sends no health event until a check
  // passes again.
  if (action === 'pause')
    return { type: 'state', id: stringOrEmpty(ID), state: { isPaused: true, health: 'unhealthy' } }
  if (action === 'unpause')
    return { type: 'state', id: stringOrEmpty(ID), state: { isPaused: false } }
  if (Type === 'container')
    return { type: Action === 'destroy' ? 'removed' : 'container', id: stringOrEmpty(ID) }
  if (Type !== 'network') return undefined
  const id = stringOrEmpty(objectOrEmpty(Attributes).container)
  if (Action === 'disconnect') return { type: 'disconnected', id, network: stringOrEmpty(ID) }
  return Action === 'connect'
    ? { type: 'container', id, joined: stringOrEmpty(ID) }
    : { type: 'networks' }
}

/** The timeout for a request to dockerd. It is a little longer than dockerd's own wait for a missing driver plugin. */
const requestTimeoutMs = 45_000
const maxResponseBytes = 16 * 1_048_576

type Target = RequestOptions & { readonly socketPath: string }

async function requestJson(target: Target, body?: object): Promise<unknown> {
  const headers = { host: 'docker', 'content-type': 'application/json' }
  const { status, text } = await send({ ...target, headers }, readResponse, JSON.stringify(body))
  // 304 means that a container has already started or stopped.
  if (status < 300 || status === 304) return parse(text)
  throw toRefusal(status, text)
}

async function openStream(target: Target, body?: Uint8Array | Readable): Promise<IncomingMessage> {
  const read = async (answer: IncomingMessage) =>
    // Stream errors can be ignored here, because they are also thrown to the code that reads the stream.
    (answer.statusCode ?? 0) < 300 ? answer.on('error', () => {}) : readResponse(answer)
  const answer = await send({ ...target, headers: { host: 'docker' } }, read, body)
  if ('text' in answer) throw toRefusal(answer.status, answer.text)
  return answer
}

async function readResponse(message: IncomingMessage): Promise<{ status: number; text: string }> {
  const text = await readBody(message, maxResponseBytes)
  if (text === undefined) throw new Error('its answer is too long')
  return { status: message.statusCode ?? 0, text }
}

function toRefusal(status: number, text: string): DockerEngineError {
  const message = stringOrEmpty(objectOrEmpty(parse(text)).message) || `status ${status}`
  return new (status === 404 ? DockerNotFoundError : DockerEngineError)('docker-refused', message)
}

/**
 * Sends a request to Docker and passes the response to `read`. If either step fails, rejects with an error saying that
 * Docker is unreachable.
 */
const send = <T>(
  target: Target,
  read: (answer: IncomingMessage) => Promise<T>,
  body?: string | Uint8Array | Readable,
): Promise<T> =>
  new Promise((resolve, reject) => {
    const fail = (error: Error) => reject(toUnreachableError(error, target.socketPath))
    const outgoing = request(target, (answer) => read(answer).then(resolve, fail)).on('error', fail)
    if (body instanceof Readable) pipeline(body, outgoing, (error) => error && fail(error))
    else outgoing.end(body)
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

function toUnreachableError(
  { code = '', message }: NodeJS.ErrnoException,
  path: string,
): DockerEngineError {
  const texts: Readonly<Record<string, string>> = {
    ENOENT: `no Docker runs on ${path}: start it, or name its socket (--docker-host unix://PATH)`,
    ECONNREFUSED: `Docker at ${path} is gone: start it again`,
    EACCES: `no permission to use ${path}: ${adviceIfSelinuxDenies() ?? 'be root or in its group'}`,
    ABORT_ERR: `Docker at ${path} does not answer within ${requestTimeoutMs / 1_000} s`,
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

function parseNetwork(value: unknown): DockerNetwork {
  const network = objectOrEmpty(value)
  const ipam = objectOrEmpty(network.IPAM)
  const options = Object.entries(objectOrEmpty(network.Options))
  const subnets = arrayOrEmpty(ipam.Config ?? []).map((config) =>
    stringOrEmpty(objectOrEmpty(config).Subnet),
  )
  return {
    name: stringOrEmpty(network.Name),
    driver: stringOrEmpty(network.Driver),
    ipamDriver: stringOrEmpty(ipam.Driver),
    subnets: subnets.filter((subnet) => subnet !== ''),
    families: [
      ...(network.EnableIPv4 === false ? [] : [4 as const]),
      ...(network.EnableIPv6 === true ? [6 as const] : []),
    ],
    options: new Map(options.map(([name, text]) => [name, stringOrEmpty(text)])),
    hasLabels: Object.keys(objectOrEmpty(network.Labels)).length > 0,
  }
}

const parseAttachedContainers = (network: unknown) =>
  Object.entries(objectOrEmpty(objectOrEmpty(network).Containers)).map(([id, endpoint]) => {
    const { Name, MacAddress, IPv4Address, IPv6Address } = objectOrEmpty(endpoint)
    return {
      id,
      name: stringOrEmpty(Name),
      mac: stringOrEmpty(MacAddress).toLowerCase(),
      addresses: [IPv4Address, IPv6Address].map((each) => stringOrEmpty(each).replace(/\/.*/, '')),
    }
  })

function parseContainer(value: unknown): InspectedContainer {
  const { Id, Name, Image, Config, HostConfig, State, NetworkSettings } = objectOrEmpty(value)
  const { StopSignal, StopTimeout, ExposedPorts } = objectOrEmpty(Config)
  const health = stringOrEmpty(objectOrEmpty(objectOrEmpty(State).Health).Status)
  const stopSeconds = typeof StopTimeout === 'number' ? StopTimeout : 10
  const networks = Object.entries(objectOrEmpty(objectOrEmpty(NetworkSettings).Networks))
  return {
    id: stringOrEmpty(Id),
    name: stringOrEmpty(Name).replace(/^\//, ''),
    image: stringOrEmpty(Image),
    labels: labelsOf(value),
    networkOwner:
      /^container:(.*)/.exec(stringOrEmpty(objectOrEmpty(HostConfig).NetworkMode))?.[1] ?? '',
    endpoints: networks.map(([name, endpoint]) => {
      const { NetworkID, IPAddress, GlobalIPv6Address, MacAddress, Aliases, DNSNames } =
        objectOrEmpty(endpoint)
      // From Docker 26 on, only DNSNames has the short id and the host name. It begins with the container's name.
      const aliases = new Set([...arrayOrEmpty(Aliases), ...arrayOrEmpty(DNSNames).slice(1)])
      return {
        network: stringOrEmpty(NetworkID),
        networkName: name,
        addresses: [IPAddress, GlobalIPv6Address].map(stringOrEmpty),
        mac: stringOrEmpty(MacAddress).toLowerCase(),
        aliases: [...aliases].map(stringOrEmpty),
      }
    }),
    resolvers: arrayOrEmpty(objectOrEmpty(HostConfig).Dns).map(stringOrEmpty),
    ports: [...new Set(Object.keys(objectOrEmpty(ExposedPorts)).map(normalizePort))],
    isRunning: objectOrEmpty(State).Running === true,
    isPaused: objectOrEmpty(State).Paused === true,
    startedAt: stringOrEmpty(objectOrEmpty(State).StartedAt),
    hasHealthCheck: health !== '',
    health,
    stop: {
      signal: parseSignal(stringOrEmpty(StopSignal) || 'SIGTERM'),
      timeoutMs: stopSeconds < 0 ? Number.POSITIVE_INFINITY : 1_000 * stopSeconds,
    },
    hasRestartPolicy: !['', 'no'].includes(
      stringOrEmpty(objectOrEmpty(objectOrEmpty(HostConfig).RestartPolicy).Name),
    ),
    error: stringOrEmpty(objectOrEmpty(State).Error),
  }
}

/** Compose passes `expose` on as it is written, such as `80` or `8000-8010/tcp`. A range counts as its first port. */
function normalizePort(text: string): string {
  const [numbers = '', protocol = 'tcp'] = text.toLowerCase().split('/')
  return `${Number.parseInt(numbers, 10)}/${protocol}`
}

/** Parses a signal as Docker does: a number, or a name with or without SIG. Real-time signals use glibc's numbers. */
function parseSignal(text: string): number {
  const [name = '', offset = 0] = text
    .toUpperCase()
    .replace(/^SIG/, '')
    .split(/(?=[+-])/)
  const numbers = new Map(Object.entries({ ...constants.signals, SIGRTMIN: 34, SIGRTMAX: 64 }))
  return (numbers.get(`SIG${name}`) ?? Number(name)) + Number(offset)
}

const labelsOf = (inspected: unknown): DockerLabels =>
  toLabels(objectOrEmpty(objectOrEmpty(inspected).Config).Labels)

const toLabels = (labels: unknown): DockerLabels =>
  new Map(Object.entries(objectOrEmpty(labels)).map(([key, value]) => [key, stringOrEmpty(value)]))

const createNetworkRequestBody = (network: DockerNetwork): object => ({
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

const arrayOrEmpty = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : [])

const stringOrEmpty = (value: unknown): string => (typeof value === 'string' ? value : '')
