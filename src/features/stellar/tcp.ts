/** Listens on TCP for Stellar's clients: in plaintext for local clients, or with mutual TLS for remote ones. */

import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { Server } from 'node:net'
import { createSecureContext } from 'node:tls'
import grpc from '@grpc/grpc-js'
import type { GrpcTcpListener } from '../../api/service.ts'
import { SocketError } from '../../api/socket.ts'
import type { SettingValuesOf } from '../../config/field.ts'
import type { ListenEndpoint } from '../../config/parsers.ts'
import { errorMessageOf } from '../../ports/errors.ts'
import { describeListenError } from '../../ports/listener.ts'
import { decodeText } from '../../wire/files/text.ts'
import type { StellarApiSettings } from './feature.ts'

export type GrpcOverTcpSettings = Partial<SettingValuesOf<StellarApiSettings>>

/** Creates the TCP listener for the gRPC API. Throws a `SocketError` if a TLS certificate cannot be read. */
export function createGrpcTcpListener(
  endpoint: ListenEndpoint,
  settings: GrpcOverTcpSettings,
): GrpcTcpListener {
  const { grpcCertFile: certificate, grpcKeyFile: key, grpcClientCaFile: clientCa } = settings
  const listenAddress = { host: endpoint.host.text, port: endpoint.port }
  const listen = async (listener: Server) => {
    try {
      await once(listener.listen(listenAddress), 'listening')
    } catch (thrown) {
      const fault = describeListenError(thrown as Error, listenAddress, '--grpc-listen')
      throw new SocketError('socket-unusable', ...fault)
    }
  }
  if (!certificate || !key || !clientCa)
    return { credentials: grpc.ServerCredentials.createInsecure(), listen }
  const pair = { cert_chain: readPemFile(certificate), private_key: readPemFile(key) }
  const authority = readPemFile(clientCa)
  try {
    // gRPC would parse the files only when the first client connects.
    createSecureContext({ cert: pair.cert_chain, key: pair.private_key })
    new X509Certificate(authority)
    const credentials = grpc.ServerCredentials.createSsl(authority, [pair], true)
    return { credentials, listen }
  } catch (thrown) {
    throw new SocketError(
      'socket-unusable',
      `the certificate for --grpc-listen cannot be used (${errorMessageOf(thrown)})`,
      'check --grpc-cert-file, --grpc-key-file and --grpc-client-ca-file: they must be PEM',
    )
  }
}

function readPemFile(file: string): Buffer {
  try {
    return Buffer.from(decodeText(readFileSync(file)))
  } catch (thrown) {
    throw new SocketError(
      'socket-unusable',
      `cannot read ${file} (${errorMessageOf(thrown)})`,
      'name a PEM file that the agent can read',
    )
  }
}
