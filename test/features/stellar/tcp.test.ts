/** Tests the API over TCP: plaintext on this host, mutual TLS from elsewhere. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import grpc from '@grpc/grpc-js'
import { readProto } from '../../../src/api/read-proto.ts'
import { serveApi } from '../../../src/api/server.ts'
import { buildGrpcServiceDefinition } from '../../../src/api/service.ts'
import { SocketError } from '../../../src/api/socket.ts'
import { createGrpcService } from '../../../src/features/stellar/agent.ts'
import { defaultNoteFormatter } from '../../../src/messages/catalogue.ts'
import type { AgentControl } from '../../../src/ports/agent-control.ts'
import type { ClosableListener } from '../../../src/ports/listener.ts'
import {
  failingPeerRpc,
  fakeHostInspector,
  healthyView,
  parseAddressOrThrow,
  realClock,
  stubFindMissingPrivileges,
} from '../../cli/fake-agent.ts'

const network = readProto(
  new URL('../../../src/features/stellar/proto/network.proto', import.meta.url),
)

const directory = mkdtempSync(join(tmpdir(), 'starling-tcp-'))
const file = (name: string): string => join(directory, name)
let port = 0
let sockets = 0

before(async () => {
  const probe = createServer()
  await new Promise<void>((resolve) => probe.listen(0, '127.0.0.1', resolve))
  const address = probe.address()
  port = typeof address === 'object' && address ? address.port : 0
  await new Promise((resolve) => probe.close(resolve))
  for (const ca of ['ours', 'theirs']) authority(ca)
  certificate('server', 'ours')
  certificate('client', 'ours')
  certificate('stranger', 'theirs')
})
after(() => rmSync(directory, { recursive: true }))

const openssl = (...words: readonly string[]) =>
  execFileSync('openssl', words, { stdio: ['ignore', 'ignore', 'pipe'] })

function authority(name: string): void {
  const subject = ['-subj', `/CN=${name}`, '-days', '1']
  const keys = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']
  openssl(
    'req',
    '-x509',
    ...keys,
    '-keyout',
    file(`${name}.key`),
    '-out',
    file(`${name}.pem`),
    ...subject,
  )
}

function certificate(name: string, ca: string): void {
  const keys = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']
  openssl(
    'req',
    ...keys,
    '-keyout',
    file(`${name}.key`),
    '-out',
    file(`${name}.csr`),
    '-subj',
    `/CN=${name}`,
  )
  writeFileSync(file('names'), 'subjectAltName=IP:127.0.0.1')
  const signing = ['-CA', file(`${ca}.pem`), '-CAkey', file(`${ca}.key`), '-CAcreateserial']
  const wanted = ['-days', '1', '-extfile', file('names'), '-out', file(`${name}.pem`)]
  openssl('x509', '-req', '-in', file(`${name}.csr`), ...signing, ...wanted)
}

const agentControl: AgentControl = {
  view: healthyView,
  command: () => Promise.reject(new Error('nothing is commanded')),
  watch: () => () => undefined,
}

function serve(
  tls: Record<'certificate' | 'key' | 'clientCa', string> | undefined,
): Promise<ClosableListener> {
  const config = {
    grpcListen: { host: parseAddressOrThrow('127.0.0.1'), port, text: `127.0.0.1:${port}` },
    grpcCertFile: tls?.certificate,
    grpcKeyFile: tls?.key,
    grpcClientCaFile: tls?.clientCa,
  }
  sockets += 1
  return serveApi({
    socket: file(`${sockets}.sock`),
    services: [createGrpcService({ config, agentControl, peerRpc: failingPeerRpc })],
    agentControl,
    peerRpc: failingPeerRpc,
    readKeyring: () => 'this agent has no key file',
    inspector: fakeHostInspector,
    listMissingPrivileges: stubFindMissingPrivileges,
    settings: [],
    features: [],
    offers: {},
    describe: defaultNoteFormatter,
    recentNotes: () => [],
    clock: realClock,
  })
}

/** Returns the service's id, or the status of the failure. */
function info(credentials: grpc.ChannelCredentials): Promise<string> {
  const definition = buildGrpcServiceDefinition(network, 'stellar.services.network.v1.Network')
  const Client = grpc.makeGenericClientConstructor(definition, 'Network')
  const client = new Client(`127.0.0.1:${port}`, credentials)
  type Info = (
    request: object,
    options: object,
    done: (error: grpc.ServiceError | null, response?: { id: string }) => void,
  ) => void
  return new Promise((resolve) => {
    const call = (client as unknown as { Info: Info }).Info.bind(client)
    call({}, { deadline: Date.now() + 3_000 }, (error, response) => {
      client.close()
      resolve(error ? (grpc.status[error.code] ?? '') : (response?.id ?? ''))
    })
  })
}

const secure = (ca: string, name?: string): grpc.ChannelCredentials =>
  name === undefined
    ? grpc.credentials.createSsl(readFileSync(file(`${ca}.pem`)))
    : grpc.credentials.createSsl(
        readFileSync(file(`${ca}.pem`)),
        readFileSync(file(`${name}.key`)),
        readFileSync(file(`${name}.pem`)),
      )

const found = 'stellar.services.network.v1'

describe('the API over TCP', () => {
  test('answers in plaintext without a certificate', async () => {
    const server = await serve(undefined)
    assert.equal(await info(grpc.credentials.createInsecure()), found)
    await server.close()
  })

  test('answers only clients with a certificate from its authority', async () => {
    const tls = {
      certificate: file('server.pem'),
      key: file('server.key'),
      clientCa: file('ours.pem'),
    }
    const server = await serve(tls)
    try {
      assert.equal(await info(secure('ours', 'client')), found)
      const refused = await Promise.all([
        info(secure('ours')),
        info(secure('ours', 'stranger')),
        info(secure('theirs', 'client')),
        info(grpc.credentials.createInsecure()),
      ])
      for (const status of refused) assert.match(status, /^(UNAVAILABLE|DEADLINE_EXCEEDED)$/)
    } finally {
      await server.close()
    }
  })

  test('accepts certificates and keys, however they were saved', async () => {
    const saved = (name: string) => {
      const path = file(`saved-${name}`)
      writeFileSync(path, `\uFEFF${readFileSync(file(name), 'latin1')}`, 'utf16le')
      return path
    }
    const [certificate, key, clientCa] = ['server.pem', 'server.key', 'ours.pem'].map(saved)
    assert.ok(certificate && key && clientCa)
    const server = await serve({ certificate, key, clientCa })
    try {
      assert.equal(await info(secure('ours', 'client')), found)
    } finally {
      await server.close()
    }
  })

  test('reports problems with its files and its port', async () => {
    const tls = {
      certificate: file('absent.pem'),
      key: file('server.key'),
      clientCa: file('ours.pem'),
    }
    const fails = (message: RegExp) => (thrown: unknown) =>
      thrown instanceof SocketError && message.test(thrown.message)
    await assert.rejects(
      serve(tls),
      fails(/cannot read .*absent[.]pem .*ENOENT.*: name a PEM file/),
    )
    for (const unusable of [
      { certificate: file('server.key') },
      { certificate: file('client.pem') },
      { certificate: file('server.pem'), clientCa: file('server.key') },
    ])
      await assert.rejects(
        serve({ ...tls, ...unusable }).then((started) => started.close()),
        fails(/the certificate for --grpc-listen cannot be used/),
      )
    const server = await serve(undefined)
    await assert.rejects(
      serve(undefined),
      fails(/cannot listen on 127[.]0[.]0[.]1:[0-9]+ [(]EADDRINUSE[)]/),
    )
    await server.close()
  })
})
