/** Calls dockerd's API over its unix socket. Every failure is an EngineError that says what to do. */

import { type IncomingMessage, request } from 'node:http'
import { CodedError } from '../../ports/thrown.ts'

export class EngineError extends CodedError<'usage' | 'docker-unreachable' | 'docker-refused'> {}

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
  /** Its Compose project, or an empty text. */
  readonly project: string
  readonly endpoints: readonly Endpoint[]
}

/** A container's place on one network. */
export interface Endpoint {
  readonly addresses: readonly string[]
  readonly mac: string
  readonly aliases: readonly string[]
}

export interface Engine {
  version(): Promise<string>
  networks(): Promise<readonly Network[]>
  nameOf(id: string): Promise<string>
  create(network: Network): Promise<void>
  /** The running containers. The list lacks their aliases. */
  containers(): Promise<readonly Pick<Container, 'id' | 'endpoints'>[]>
  container(id: string): Promise<Container>
  /** The ids of containers that start, join a network or are renamed, from a few seconds ago on. */
  changes(signal: AbortSignal): Promise<AsyncIterable<string>>
}

/** `host` has the format of DOCKER_HOST. Throws an EngineError if it is not a unix socket. */
export function engineAt(host: string, withinMs = answerMs): Engine {
  const path = /^unix:\/\/(\/.+)$/.exec(host)?.[1]
  if (path === undefined) {
    const message = `Docker at ${JSON.stringify(host)} is not on this host: write --docker-host unix:///var/run/docker.sock`
    throw new EngineError('usage', message)
  }
  const call = (method: 'GET' | 'POST', url: string, body?: unknown) =>
    exchange({ path, method, url, body, withinMs })
  return {
    version: async () => textOf(objectOf(await call('GET', '/version')).Version),
    networks: async () => listOf(await call('GET', '/networks')).map(networkOf),
    nameOf: async (id) => networkOf(await call('GET', `/networks/${id}`)).name,
    create: async (network) => {
      await call('POST', '/networks/create', bodyOf(network))
    },
    containers: async () => listOf(await call('GET', '/containers/json')).map(containerOf),
    container: async (id) => containerOf(await call('GET', `/containers/${id}/json`)),
    changes: (signal) => changes(path, signal),
  }
}

async function changes(path: string, signal: AbortSignal): Promise<AsyncIterable<string>> {
  const query = new URLSearchParams({
    since: String(Math.floor(Date.now() / 1_000) - 5),
    filters: JSON.stringify({
      type: ['container', 'network'],
      event: ['start', 'rename', 'connect'],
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
    throw new EngineError('docker-refused', `Docker tells no events: status ${answer.statusCode}`)
  return changedIn(answer.setEncoding('utf8'))
}

async function* changedIn(events: AsyncIterable<string>): AsyncGenerator<string> {
  let rest = ''
  for await (const chunk of events) {
    const lines = `${rest}${chunk}`.split('\n')
    rest = lines.pop()?.slice(0, answerBytesMax) ?? ''
    for (const line of lines) {
      const { Type, Actor } = objectOf(parse(line))
      const { ID, Attributes } = objectOf(Actor)
      const id = textOf(Type === 'network' ? objectOf(Attributes).container : ID)
      if (id !== '') yield id
    }
  }
}

/** A little longer than Docker waits for a missing driver. */
const answerMs = 45_000
const answerBytesMax = 16 * 1_048_576

interface Exchange {
  readonly path: string
  readonly method: 'GET' | 'POST'
  readonly url: string
  readonly body: unknown
  readonly withinMs: number
}

async function exchange(asked: Exchange): Promise<unknown> {
  const { status, text } = await transfer(asked)
  const answer = parse(text)
  if (status < 300) return answer
  throw new EngineError('docker-refused', textOf(objectOf(answer).message) || `status ${status}`)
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
    ECONNREFUSED: `the Docker of ${path} is gone: start it again`,
    EACCES: `no permission to use ${path}: be root or in its group`,
    ABORT_ERR: `the Docker of ${path} does not answer within ${answerMs / 1_000} s`,
  }
  const text = texts[code] ?? `cannot talk to the Docker of ${path}: ${message}`
  return new EngineError('docker-unreachable', text)
}

function parse(text: string): unknown {
  try {
    return text.trim() === '' ? {} : JSON.parse(text)
  } catch {
    throw new EngineError('docker-unreachable', `what answers is no Docker: ${text.slice(0, 80)}`)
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

function containerOf(value: unknown): Container {
  const { Id, Name, Config, NetworkSettings } = objectOf(value)
  const networks = Object.values(objectOf(objectOf(NetworkSettings).Networks)).map(objectOf)
  return {
    id: textOf(Id),
    name: textOf(Name).replace(/^\//, ''),
    project: textOf(objectOf(objectOf(Config).Labels)['com.docker.compose.project']),
    endpoints: networks.map(({ IPAddress, GlobalIPv6Address, MacAddress, Aliases }) => ({
      addresses: [IPAddress, GlobalIPv6Address].map(textOf),
      mac: textOf(MacAddress).toLowerCase(),
      aliases: listOf(Aliases).map(textOf),
    })),
  }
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

const objectOf = (value: unknown): Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {}

const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : [])

const textOf = (value: unknown): string => (typeof value === 'string' ? value : '')
